"""Unsent posts under random outages. `SEEDS=200` runs more; `Run(seed, print).run()` traces one."""

import pytest

from tests.seeds import seeds
from tests.sim.unsent.seeds import Run


@pytest.mark.heavy
@pytest.mark.parametrize("seed", seeds(3, quick=1))
def test_a_post_arrives_or_is_told_and_nothing_is_told_after_an_agreement(seed):
    Run(seed).run()
