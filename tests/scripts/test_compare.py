"""The loads of scripts/compare.py check their own answers. This runs a few of them."""

import subprocess
import sys

import pytest

from tests.scripts.benchmarks import ROOT, medians


@pytest.mark.heavy
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("load", "figure"),
    [("labels-same", "cpu_us"), ("redis-multi", "cpu_us"), ("redis-crowd", "slowest_ms")],
)
def test_a_load_gives_its_figure(load, figure):
    command = [sys.executable, "scripts/compare.py", ".", "--only", load, "--json"]
    figures = medians(subprocess.run(command, capture_output=True, text=True, cwd=ROOT))["."]
    assert figures[figure] > 0
    assert figures[f"{figure}_ratio"] == 1
