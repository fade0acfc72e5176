"""Wrong clocks at random. `SEEDS=500` runs more; `Run(seed, print).run()` traces one."""

import pytest

from tests.seeds import seeds
from tests.sim.clocks.seeds import Run

SEEDS = seeds(12, quick=3)
# In these, the time of a report from a clock that was ahead comes: it seems to disprove an alarm, to be a new
# report, or to be the same as a new one. In 77 it is the time of a ticket, which must not make two senders.
SEEDS += [pytest.param(seed, id=f"pinned {seed}") for seed in (77, 200, 237, 312)]
# A lone node posts a recovery with a clock that is five minutes ahead, which must not end a later alarm.
SEEDS += [pytest.param(1500000106, id="pinned 1500000106")]
# After a further jump, one node counts tickets that the other has skipped, so each could wait for the other.
SEEDS += [pytest.param(1500000377, id="pinned 1500000377")]


@pytest.mark.heavy
@pytest.mark.parametrize("seed", SEEDS)
def test_everything_works_once_the_clocks_are_right(seed):
    Run(seed).run()
