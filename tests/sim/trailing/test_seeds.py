"""Alarms beside a machine that trails. `SEEDS=200` runs more; `Run(seed, print).run()` traces one."""

import pytest

from tests.seeds import seeds
from tests.sim.trailing.seeds import Run


# In seed 46, a report waits behind urgent records for longer than a comparison may take.
@pytest.mark.heavy
@pytest.mark.parametrize("seed", [*seeds(6, quick=0), pytest.param(46, id="urgent flood")])
def test_a_report_in_time_rings_nowhere_and_a_missing_one_rings(seed):
    Run(seed).run()
