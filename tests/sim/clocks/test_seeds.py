"""Wrong clocks at random. `CLOCK_SEEDS=500` runs more; `Run(seed, print).run()` traces one."""

import os

import pytest

from tests.sim.clocks.seeds import Run

COUNT = int(os.environ.get("CLOCK_SEEDS", "12"))
QUICK = 3
SEEDS = [*range(QUICK), *(pytest.param(n, marks=pytest.mark.heavy) for n in range(QUICK, COUNT))]
# In this seed, a report has the same millisecond as one from a clock that was ahead.
SEEDS.append(312)


@pytest.mark.parametrize("seed", SEEDS)
def test_everything_works_once_the_clocks_are_right(seed):
    Run(seed).run()
