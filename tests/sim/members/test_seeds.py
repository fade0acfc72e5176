"""Members under random faults. `SEEDS=500` runs more; `Run(seed, print).run()` traces one."""

import pytest

from tests.seeds import seeds
from tests.sim.members.moves import MoveRun
from tests.sim.members.seeds import Run


@pytest.mark.parametrize("seed", seeds(12, quick=1))
def test_the_promises_hold_under_random_faults(seed):
    Run(seed).run()


@pytest.mark.parametrize("seed", seeds(8, quick=1))
def test_nodes_are_found_and_counted_after_exchanged_addresses_and_corrected_clocks(seed):
    MoveRun(seed).run()


def test_a_node_that_has_moved_is_not_unlisted_by_the_next_owner_of_its_address():
    MoveRun(29).run()
