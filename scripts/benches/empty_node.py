"""Measure the memory of a node that holds nothing: without settings, and as `dayfly init` sets it up.

Memory is the kernel's `VmRSS`, a second after the start. A node that has to compile its modules needs several
MB more, so all versions get a cache for bytecode, and a first start fills it.
"""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from scripts.benches.machine import rss_mb
from scripts.benches.report import Case, Figures, Step
from tests.processes import ROOT, free_port

SETTLE_S = 1.0


@contextmanager
def empty_node_cases(against: Path | None) -> Generator[list[Case]]:
    """Yield a case for the checkout `against`, if any, and then one for this checkout."""
    with tempfile.TemporaryDirectory() as cache:
        cases = [Case(str(against), partial(_measure, against, cache))] if against else []
        cases.append(Case("dayfly", partial(_measure, ROOT, cache)))
        for case in cases:
            case.measure(lambda _what, _part: None)
        yield cases


def _measure(code: Path, cache: str, step: Step) -> Figures:
    step("starting nodes", 0.0)
    return {"rss_mb": _rss_mb(code, cache, init=False), "rss_init_mb": _rss_mb(code, cache, init=True)}


def _rss_mb(code: Path, cache: str, *, init: bool) -> float:
    package = next(name for name in ("dayfly", "node") if (code / name / "__main__.py").exists())
    command = [sys.executable, "-m", package]
    addresses = ["--http", f"127.0.0.1:{free_port()}", "--peer", f"127.0.0.1:{free_port()}"]
    with tempfile.TemporaryDirectory() as home:
        env = {"PATH": os.environ["PATH"], "HOME": home, "PYTHONPYCACHEPREFIX": cache}
        if init:
            subprocess.run([*command, "init", *addresses], cwd=code, env=env, capture_output=True, check=True)
        up = [*command, "up", *addresses, "--no-multicast"]
        with subprocess.Popen(up, cwd=code, env=env, stderr=subprocess.PIPE, text=True) as node:
            try:
                if not any('"node up"' in line for line in node.stderr or ()):
                    raise AssertionError(f"the node in {code} has not started")
                time.sleep(SETTLE_S)
                return rss_mb(node.pid)
            finally:
                node.kill()
