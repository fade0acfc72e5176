import os
import shutil

import pytest

from tests.scripts.benchmarks import bench, medians

pytestmark = pytest.mark.heavy


@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("nats-server"), reason="needs root and nats-server")
def test_both_systems_copy_all_records_within_the_rate_of_the_link():
    ours, mirror = medians(bench("links", "satellite", "--json", timeout_s=280)).values()
    for figures in (ours, mirror):
        assert figures["missing_records"] == 0
        assert 0 < figures["link_filled_percent"] <= 100
    assert 0.1 < ours["bytes_per_byte"] < 0.55


def test_an_unknown_scenario_is_named():
    ended = bench("links", "cpoy")
    assert ended.returncode == 2
    assert "no scenario 'cpoy'" in ended.stderr
