"""Measure how fast a folder reaches a second node, beside Syncthing and `rsync -a --fsync`.

Every copy is compared with the source, outside the measured time.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, NamedTuple

from scripts.benches.files import write_noise
from scripts.benches.machine import cpu_s, rss_mb
from scripts.benches.nodes import BenchNode, bench_cluster
from scripts.benches.report import Figures, Step
from scripts.benches.syncthing import TIMEOUT_S, time_syncthing
from tests.processes import ROOT

SMALL_BYTES = 4096

_DAYFLY = (sys.executable, "-m", "dayfly")


class _Cost(NamedTuple):
    wall_s: float
    cpu_s: float
    peak_mb: float


def write_folder(root: Path, count: int, mib: int) -> Path:
    """Write `count` small files in folders of 50, and a large one unless `mib` is 0."""
    root.mkdir(parents=True, exist_ok=True)
    for number in range(count):
        (folder := root / f"part{number // 50}").mkdir(parents=True, exist_ok=True)
        (folder / f"{number}.bin").write_bytes(os.urandom(SMALL_BYTES))
    if mib:
        write_noise(root / "large.bin", mib)
    return root


def measure_folder(count: int, mib: int, step: Step, *, closed: bool = False) -> Figures:
    """With `closed`, the figures of a closed cluster follow, and their names begin with `closed_`."""
    with tempfile.TemporaryDirectory(prefix="dayfly-bench-") as folder:
        home = Path(folder)
        files = count + 1 if mib else count
        source = write_folder(home / "source", count, mib)
        room = f"{2 * mib + count + 16}MiB"
        step("Syncthing", 0)
        with _scratch(home / "syncthing") as scratch:
            other_s, other_cpu_s, copy = time_syncthing(scratch, source, files)
            _run("diff", "-r", source, copy)
        step("rsync", 0.2)
        with _scratch(home / "rsync") as scratch:
            rsync = _run("rsync", "-a", "--fsync", f"{source}/", scratch)
            _run("diff", "-r", source, scratch)

        def measure_dayfly(*, closed: bool) -> dict[str, float]:
            step("send", 0.7 if closed else 0.4)
            with _scratch(home / "send") as scratch, _nodes(room, closed=closed) as nodes:
                own = _measure_send(scratch, source, *nodes)
            step("inbox", 0.85 if closed else 0.55)
            with _scratch(home / "inbox") as scratch, _nodes(room, closed=closed) as nodes:
                inbox_s = _time_inbox(scratch, source, files, *nodes)
            return {
                "syncthing_ratio": own["send_s"] / other_s,
                "syncthing_cpu_ratio": own["send_cpu_s"] / other_cpu_s,
                "rsync_ratio": own["send_s"] / rsync.wall_s,
                "inbox_syncthing_ratio": inbox_s / other_s,
                **own,
                "send_each_file_ms": own["send_s"] / files * 1000,
                "inbox_s": inbox_s,
            }

        figures = measure_dayfly(closed=False)
        if closed:
            more = measure_dayfly(closed=True)
            figures["closed_to_open_ratio"] = more["send_s"] / figures["send_s"]
            figures["closed_to_open_cpu_ratio"] = more["send_cpu_s"] / figures["send_cpu_s"]
            figures |= {f"closed_{name}": value for name, value in more.items()}
    return {
        **figures,
        "syncthing_s": other_s,
        "syncthing_cpu_s": other_cpu_s,
        "rsync_s": rsync.wall_s,
        "rsync_cpu_s": rsync.cpu_s,
    }


@contextmanager
def _scratch(folder: Path) -> Generator[Path]:
    """Provide a folder for one program, which must not pay for the unwritten data of the one before."""
    folder.mkdir()
    os.sync()
    yield folder
    shutil.rmtree(folder)


@contextmanager
def _nodes(room: str, *, closed: bool) -> Generator[list[BenchNode]]:
    with bench_cluster("--files-max", room, durable=True, closed=closed) as made:
        yield made.start(2)


def _measure_send(home: Path, source: Path, first: BenchNode, second: BenchNode) -> Figures:
    environment = _environment(home, first)
    send = (*_DAYFLY, "send", source, "--node", first.url, "--wait", "2")
    before_s = cpu_s(first.pid), cpu_s(second.pid)
    sent = _run(*send, environment=environment)
    first_s = cpu_s(first.pid) - before_s[0]
    second_s = cpu_s(second.pid) - before_s[1]
    again = _run(*send, environment=environment)
    first.kill()  # so that `get` proves that the second node has everything
    got = _run(*_DAYFLY, "get", "source/", "-o", home / "copy", "--node", second.url, environment=environment)
    _run("diff", "-r", source, home / "copy")
    return {
        "send_s": sent.wall_s,
        "send_cpu_s": sent.cpu_s + first_s + second_s,
        "command_cpu_s": sent.cpu_s,
        "first_node_cpu_s": first_s,
        "second_node_cpu_s": second_s,
        "command_peak_mb": sent.peak_mb,
        "send_again_s": again.wall_s,
        "get_s": got.wall_s,
    }


def _time_inbox(home: Path, source: Path, count: int, first: BenchNode, second: BenchNode) -> float:
    """Time from the start of `send` until a running inbox on the second node has saved the last file."""
    command = (*_DAYFLY, "inbox", home / "saved", "--node", second.url)
    environment = _environment(home, first)
    with (
        ThreadPoolExecutor(1) as pool,
        subprocess.Popen(
            command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        ) as inbox,
    ):
        assert inbox.stdout is not None
        try:
            inbox.stdout.readline()  # it says that it runs
            saved = pool.submit(_saved_at, inbox.stdout, count)
            began_s = time.monotonic()
            _run(*_DAYFLY, "send", source, "--node", first.url, environment=environment)
            inbox_s = saved.result(TIMEOUT_S) - began_s
        finally:
            inbox.terminate()
    _run("diff", "-r", source, home / "saved/source")
    return inbox_s


def _saved_at(lines: IO[bytes], count: int) -> float:
    for line in lines:
        if not line.startswith(b"{"):
            raise RuntimeError(f"the inbox says: {line.decode()}")
        count -= 1
        if not count:
            return time.monotonic()
    raise RuntimeError("the inbox has ended early")


def _environment(home: Path, node: BenchNode) -> dict[str, str]:
    folders = {"XDG_STATE_HOME": str(home / "state"), "XDG_CACHE_HOME": str(home / "cache")}
    return os.environ | folders | node.login.environment


def _run(*command: str | Path, environment: dict[str, str] | None = None) -> _Cost:
    """Run a command, and return its cost. `ru_maxrss` would include this process, so the peak is polled."""
    peak_mb = 0.0
    before = os.times()
    began_s = time.monotonic()
    with (
        subprocess.Popen(command, cwd=ROOT, env=environment, stdout=subprocess.DEVNULL) as process,
        ThreadPoolExecutor(1) as waiter,
    ):
        ended = waiter.submit(process.wait)
        while not wait([ended], 0.02).done:
            with suppress(ProcessLookupError, FileNotFoundError):
                peak_mb = rss_mb(process.pid, peak=True)
        wall_s = time.monotonic() - began_s
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, command)
    after = os.times()
    used_s = after.children_user + after.children_system - before.children_user - before.children_system
    return _Cost(wall_s, used_s, peak_mb)
