"""Thin links under random faults. `SEEDS=500` runs more; `Run(seed, print).run()` traces one."""

import pytest

from tests.seeds import seeds
from tests.sim.thin.costs import CostRun
from tests.sim.thin.seeds import Run
from tests.sim.thin.steady import SteadyRun

# These seeds send slightly more records twice than `CostRun` allows.
OVER_BUDGET = {
    1_400_000_026: "662 instead of 654: a shop copies several times from a hub that is itself catching up",
    1_400_000_106: "5.6 % instead of 5 %: the end of each batch is requested while its push is on the way",
}


# In seed 122, bursts fill both queues before the first ping of a new link is answered.
# In seed 166, a requested text of 1 MB waits behind pushes for longer than a timeout.
# In seed 402, a neighbour on the LAN gets a long text that a node still awaits from the other site.
@pytest.mark.heavy
@pytest.mark.parametrize(
    "seed",
    [
        *seeds(20, quick=3),
        pytest.param(122, id="new link"),
        pytest.param(166, id="late answer"),
        pytest.param(402, id="near announcer"),
    ],
)
def test_the_nodes_converge_and_close_no_link_on_which_bytes_arrive(seed):
    Run(seed).run()


# In seed 23, both sides have posted before short windows.
# In seed 460, two windows and a hub that is itself catching up cause seven copies on three links.
@pytest.mark.heavy
@pytest.mark.parametrize(
    "seed", [*seeds(5, quick=0), pytest.param(23, id="windows"), pytest.param(460, id="many copies")]
)
def test_few_records_come_twice_and_an_urgent_one_waits_for_one_write(seed):
    if seed in OVER_BUDGET:
        pytest.xfail(OVER_BUDGET[seed])
    CostRun(seed).run()


@pytest.mark.parametrize("seed", seeds(6, quick=0))
def test_a_calm_link_agrees_beside_a_stream_and_nobody_tells_of_a_loss(seed):
    SteadyRun(seed).run()
