"""Planted bugs in the way of files."""

import pytest

from cluster.files.swarm import Swarm
from tests.planted.bug import Bug, Catcher
from tests.sim import test_swarm


def run_swarm_seeds() -> None:
    for seed in test_swarm.SEEDS:
        test_swarm.test_all_nodes_get_all_chunks_that_survive(seed)


SWARM_SEEDS = Catcher("tests/sim/test_swarm.py::test_all_nodes_get_all_chunks_that_survive", run_swarm_seeds)


def served_chunks_stay_unsent(patch: pytest.MonkeyPatch) -> None:
    """Do not note that a chunk was given out."""
    serve = Swarm.serve

    def serve_and_forget(self: Swarm, content: bytes, number: int) -> int | None:
        if content not in self.files:
            return None
        unsent = self.files[content].unsent
        served = serve(self, content, number)
        self.files[content].unsent = unsent
        return served

    patch.setattr(Swarm, "serve", serve_and_forget)


def _nothing(*arguments: object, **named: object) -> None:
    pass


BUGS = (
    Bug(
        "the same chunk for everybody",
        "the origin of a file forgets which chunks it has given out",
        served_chunks_stay_unsent,
        SWARM_SEEDS,
        "given out twice",
    ),
    Bug(
        "a failed request stays open",
        "a chunk whose line has died is never requested again",
        lambda patch: patch.setattr(Swarm, "failed", _nothing),
        SWARM_SEEDS,
        "does not come to rest",
    ),
)
