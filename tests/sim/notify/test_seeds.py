"""Forwarding under random faults. `SEEDS=500` runs more; `Run(seed, print).run()` traces one."""

import pytest

from tests.seeds import seeds
from tests.sim.notify.seeds import CalmRun, Run

SEEDS = seeds(40, quick=3)


@pytest.mark.heavy
@pytest.mark.parametrize("seed", SEEDS)
def test_no_record_is_lost(seed):
    Run(seed).run()


# In seed 481, a value for a webhook reaches the sender after a newer one.
@pytest.mark.heavy
@pytest.mark.parametrize("seed", [*SEEDS, pytest.param(481, marks=pytest.mark.heavy, id="overtaken")])
def test_without_faults_each_record_arrives_once_and_in_order(seed):
    CalmRun(seed).run()
