"""Measure `dayfly send DIR`, `get DIR/` and `inbox` between two nodes, beside `rsync -a` to a daemon."""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from scripts.benches.files import write_noise
from scripts.benches.nodes import listening
from scripts.benches.report import Figures, Step
from tests.processes import ROOT, cluster, free_port

# 1 means no growth. The rest allows for noise in the short run with few files.
FOLDER_REQUIRED = {"send_growth": 1.2, "get_growth": 1.2, "inbox_growth": 1.2}

SMALL_BYTES = 4096


def write_folder(root: Path, count: int, mib: int) -> Path:
    """Write `count` small files in folders of 50, and a large one unless `mib` is 0."""
    for number in range(count):
        (folder := root / f"part{number // 50}").mkdir(parents=True, exist_ok=True)
        (folder / f"{number}.bin").write_bytes(os.urandom(SMALL_BYTES))
    if mib:
        write_noise(root / "large.bin", mib)
    return root


def measure_folder(count: int, mib: int, step: Step) -> Figures:
    """The times for each file leave out the command's start: the time for a folder of one file."""
    times = dict[int, Figures]()
    for number, each in enumerate((1, count // 10, count)):
        step(f"{each:,} files", number / 4)
        # The start varies by about as much as a hundred files take.
        runs = [_measure(each, 0) for _ in range(1 if each == count else 5)]
        times[each] = {name: median(run[name] for run in runs) for name in runs[0]}
    step("with the large file", 0.75)
    figures = dict(_measure(count, mib))
    for what in ("send", "get", "inbox", "rsync"):
        few, many = ((times[n][f"{what}_s"] - times[1][f"{what}_s"]) / (n - 1) for n in (count // 10, count))
        figures |= {f"{what}_each_of_{count // 10}_ms": few * 1000, f"{what}_each_of_{count}_ms": many * 1000}
        if what != "rsync":
            figures[f"{what}_growth"] = many / few
    return figures


def _measure(count: int, mib: int) -> Figures:
    with tempfile.TemporaryDirectory(prefix="dayfly-bench-") as folder, cluster() as made:
        home, port = Path(folder), free_port()
        source = write_folder(home / "source", count, mib)
        room = ("--files-max", f"{mib + count + 1}MiB")
        first, second = (made.add("--data-dir", f"{home}/node{n}", *room) for n in range(2))
        made.wait_linked()
        dayfly = (sys.executable, "-m", "dayfly")
        figures = {
            "send_s": _time(*dayfly, "send", source, "--node", first.url),
            "get_s": _time(*dayfly, "get", "source/", "-o", home / "copy", "--node", second.url),
            "inbox_s": _time_inbox(home, second.url, count + bool(mib)),
            "send_again_s": _time(*dayfly, "send", source, "--node", first.url),
        }
        owner = "uid = 0\ngid = 0\n" * (os.geteuid() == 0)
        config = f"{owner}reverse lookup = no\nuse chroot = no\n[d]\npath = {home}\nread only = no\n"
        (home / "rsyncd.conf").write_text(config)
        daemon = ("rsync", "--daemon", "--no-detach", "--address=127.0.0.1", f"--port={port}")
        with listening(port, *daemon, f"--config={home}/rsyncd.conf"):
            for name in ("rsync_s", "rsync_again_s"):
                figures[name] = _time("rsync", "-a", f"{source}/", f"rsync://127.0.0.1:{port}/d/synced")
        for copy in ("copy", "inbox/source", "synced"):
            _time("diff", "-r", source, home / copy)
    return figures


def _time_inbox(home: Path, url: str, count: int) -> float:
    """An inbox never ends, so the time ends with its line for the last file."""
    command = (sys.executable, "-m", "dayfly", "inbox", home / "inbox", "--node", url)
    environment, began_s = os.environ | {"XDG_STATE_HOME": str(home / "state")}, time.monotonic()
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=ROOT, env=environment, stdout=pipe, stderr=subprocess.STDOUT) as inbox:
        assert inbox.stdout is not None
        try:
            for line in inbox.stdout:
                if line.startswith(b"{"):
                    count -= 1
                elif b"saving files" not in line:
                    raise RuntimeError(f"the inbox says: {line.decode()}")
                if not count:
                    return time.monotonic() - began_s
        finally:
            inbox.terminate()
    raise RuntimeError("the inbox has ended early")


def _time(*command: str | Path) -> float:
    began_s = time.monotonic()
    subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.DEVNULL)
    return time.monotonic() - began_s
