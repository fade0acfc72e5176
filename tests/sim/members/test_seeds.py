"""Members under random faults. `MEMBER_SEEDS=500` runs more; `Run(seed, print).run()` traces one."""

import os

import pytest

from tests.sim.members.seeds import Run

SEEDS = int(os.environ.get("MEMBER_SEEDS", "12"))


@pytest.mark.parametrize(
    "seed", [0, 1, 2, *(pytest.param(n, marks=pytest.mark.heavy) for n in range(3, SEEDS))]
)
def test_the_promises_hold_under_random_faults(seed):
    Run(seed).run()
