"""Run the benches of streams, checkpoints and the bridge with few records. Each fails if a record is lost."""

import pytest

from tests.foreign import need
from tests.releases.wheels import require_history
from tests.scripts.benchmarks import bench, medians

pytestmark = pytest.mark.heavy


def test_streams_are_compared_with_a_release_and_other_servers():
    need("ntfy", "nats-server")
    require_history("0.5.0.dev0")
    cases = medians(
        bench("streams", "--streams=5", "--records=1", "--release=0.5.0.dev0", "--others", "--json")
    )
    assert list(cases) == ["0.5.0.dev0", "dayfly", "ntfy", "NATS", "bare loop"]
    assert all(figures["cpu_ms_ratio"] > 0 for figures in cases.values())


def test_an_unknown_release_is_refused_with_the_known_ones():
    ended = bench("streams", "--release=0.0.1")
    assert ended.returncode == 2
    assert "0.5.0.dev0" in ended.stderr


def test_resume_counts_the_repeats_after_a_failover_and_a_restart():
    figures = medians(bench("resume", "--records=1000", "--json"))["1,000 records"]
    assert 0 < figures["failover_repeats"] < 1000
    assert 0 < figures["restart_repeats"] < 1000


def test_the_bridge_is_compared_with_a_bare_publisher():
    need("nats-server")
    cases = medians(bench("bridge", "--records=1000", "--json"))
    assert list(cases) == ["nats-py", "bridge --out", "bridge"]
    assert all(figures["records_per_s_ratio"] > 0 for figures in cases.values())
