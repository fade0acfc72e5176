"""The benches of ordinary use check their own answers. These tests run small forms of them."""

import pytest

from tests.foreign import need
from tests.processes import ROOT
from tests.scripts.benchmarks import bench, medians

pytestmark = pytest.mark.heavy


@pytest.mark.parametrize(
    ("words", "case", "figure"),
    [
        (["post-many", "--nodes", "1", "--records", "1000"], "1 with --data-dir", "to_raw_ratio"),
        (["post-sizes"], "dayfly", "50kb_to_25kb_ratio"),
        (["listing", "--records", "1000", "--against", str(ROOT)], "disk", "list_ratio"),
        (["streams", "--https", "--streams", "2", "--records", "1"], "dayfly, HTTPS", "cpu_ms_ratio"),
    ],
)
def test_a_bench_reports_its_ratio(words, case, figure):
    assert medians(bench(*words, "--json", timeout_s=250))[case][figure] > 0


@pytest.mark.timeout(600)
def test_saved_posts_are_compared_with_jetstream():
    need("nats-server")
    cases = medians(bench("jetstream", "--json", timeout_s=550))
    ratio = cases["dayfly"]["one_by_one_cpu_us"] / cases["JetStream"]["one_by_one_cpu_us"]
    assert cases["dayfly"]["one_by_one_cpu_us_ratio"] == pytest.approx(ratio)


@pytest.mark.heavy
@pytest.mark.timeout(300)
def test_the_redis_port_is_compared_with_redis():
    need("redis-server")
    cases = medians(bench("redis", "--messages=10", "--json", timeout_s=280))
    assert list(cases) == ["Redis", "open", "closed"]
    for figure in ("p50_ms", "awaited_per_s", "pipelined_per_s"):
        ratio = cases["closed"][figure] / cases["Redis"][figure]
        assert cases["closed"][f"{figure}_ratio"] == pytest.approx(ratio, rel=0.01)
