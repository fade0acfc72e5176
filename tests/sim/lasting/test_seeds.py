"""Checks under random faults. `SEEDS=500` runs more; `Run(seed, print).run()` traces one."""

import pytest

from tests.seeds import seeds
from tests.sim.lasting.seeds import CalmRun, Run

SEEDS = seeds(20, quick=3)


# In seed 63, a value is reported just after a suspend and just before a power cut.
# In seed 1100000008, a node without links takes a value just before a blackout that outlasts the TTL.
@pytest.mark.heavy
@pytest.mark.parametrize("seed", [*SEEDS, pytest.param(63, id="woken"), pytest.param(1100000008, id="alone")])
def test_no_alarm_is_lost_and_no_report_undoes_a_pause_or_a_retraction(seed):
    Run(seed).run()


# In seed 300, a check is resumed just after a reminder would have been due.
@pytest.mark.heavy_after_first
@pytest.mark.parametrize("seed", [*SEEDS, pytest.param(300, marks=pytest.mark.heavy, id="resumed")])
def test_without_faults_each_notice_comes_exactly_once(seed):
    CalmRun(seed).run()
