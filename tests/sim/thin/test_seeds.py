"""Thin links under random faults. `SEEDS=500` runs more; `Run(seed, print).run()` traces one."""

import pytest

from tests.seeds import seeds
from tests.sim.thin.seeds import Run


# In seed 122, bursts fill both queues before the first ping of a new link is answered.
@pytest.mark.parametrize("seed", [*seeds(20, quick=3), pytest.param(122, id="new link")])
def test_the_nodes_converge_and_close_no_link_on_which_bytes_arrive(seed):
    Run(seed).run()
