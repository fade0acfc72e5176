import pytest

from tests.processes import ROOT
from tests.scripts.benchmarks import bench, summary


@pytest.mark.heavy
def test_commands_are_compared_with_another_checkout():
    ended = bench("commands", "--against", str(ROOT), "--turns", "1", "--json", timeout_s=250)
    figures = summary(ended, 2)["median"]
    for name in ("post", "set", "expect", "get", "status"):
        ratio = figures[f"{name}_cpu_ms"] / figures[f"{name}_against_cpu_ms"]
        assert figures[f"{name}_ratio"] == pytest.approx(ratio)
