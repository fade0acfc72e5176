"""Wrong clocks at random. `CLOCK_SEEDS=500` runs more; `Run(seed, print).run()` traces one."""

import os

import pytest

from tests.sim.clocks.seeds import Run

COUNT = int(os.environ.get("CLOCK_SEEDS", "12"))
QUICK = 3
SEEDS = [*range(QUICK), *(pytest.param(n, marks=pytest.mark.heavy) for n in range(QUICK, COUNT))]
# In these, the time of a report from a clock that was ahead comes: it seems to disprove an alarm, to be a new
# report, or to be the same as a new one. In 77 it is the time of a ticket, which must not make two senders.
SEEDS += [seed for seed in (77, 200, 237, 312) if seed >= COUNT]


@pytest.mark.parametrize("seed", SEEDS)
def test_everything_works_once_the_clocks_are_right(seed):
    Run(seed).run()
