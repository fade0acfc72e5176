"""The rule of plans under random faults. `SEEDS=500` runs more; `Run(seed, print).run()` traces one."""

import pytest

from tests.seeds import seeds
from tests.sim.later.seeds import Run


@pytest.mark.heavy
@pytest.mark.parametrize("seed", seeds(12, quick=1))
def test_the_promises_hold_under_random_faults(seed):
    assert Run(seed).run()["plans"]
