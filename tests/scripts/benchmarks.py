"""Run scripts/bench.py and read its output."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[2]


def bench(*arguments: str, timeout_s: float = 100, **environment: str) -> subprocess.CompletedProcess[str]:
    """Run the script from the root folder, because it must work from every folder."""
    return subprocess.run(
        [sys.executable, str(ROOT / "scripts" / "bench.py"), *arguments],
        capture_output=True,
        text=True,
        timeout=timeout_s,
        check=False,
        cwd="/",
        env=os.environ | environment,
    )


def summary(ended: subprocess.CompletedProcess[str], lines: int) -> dict[str, Any]:
    """Return the last line of NDJSON. Check that there are `lines` lines."""
    assert ended.returncode == 0, ended.stderr
    assert ended.stderr == ""
    read: list[dict[str, Any]] = [json.loads(line) for line in ended.stdout.splitlines()]
    assert len(read) == lines
    return read[-1]


def medians(ended: subprocess.CompletedProcess[str]) -> dict[str, dict[str, float]]:
    """Return the median figures of each case."""
    assert ended.returncode == 0, ended.stderr
    lines = map(json.loads, ended.stdout.splitlines())
    return {line["case"]: line["median"] for line in lines if "median" in line}
