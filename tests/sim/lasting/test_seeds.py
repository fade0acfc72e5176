"""Checks under random faults. `CHECK_SEEDS=500` runs more; `Run(seed, print).run()` traces one."""

import os

import pytest

from tests.sim.lasting.seeds import CalmRun, Run

COUNT = int(os.environ.get("CHECK_SEEDS", "20"))
SEEDS = [0, 1, 2, *(pytest.param(n, marks=pytest.mark.heavy) for n in range(3, COUNT))]


# In seed 63, a value is reported just after a suspend and just before a power cut.
@pytest.mark.parametrize("seed", [*SEEDS, pytest.param(63, marks=pytest.mark.heavy, id="woken")])
def test_no_alarm_is_lost_and_no_report_undoes_a_pause_or_a_retraction(seed):
    Run(seed).run()


# In seed 300, a check is resumed just after a reminder would have been due.
@pytest.mark.parametrize("seed", [*SEEDS, pytest.param(300, marks=pytest.mark.heavy, id="resumed")])
def test_without_faults_each_notice_comes_exactly_once(seed):
    CalmRun(seed).run()
