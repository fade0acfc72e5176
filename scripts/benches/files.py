"""Measure how long a file takes to reach all hosts, beside other programs that do the same.

Each host is a network namespace whose uplink is limited. Without such a limit, the CPU would decide. Times
are in units of F/u: the size of the file divided by one uplink. No program can be faster than 1.
"""

import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Generator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import cache
from itertools import pairwise
from pathlib import Path

from scripts.benches.machine import usage
from scripts.benches.report import Figures, Step
from tests.files import MIB
from tests.hosts.network import Host, Network
from tests.hosts.nodes import host_cluster
from tests.processes import wait_until


@dataclass
class Race:
    """Hosts, of which the first has the file. Each host has a folder."""

    hosts: list[Host]
    home: Path
    fu_s: float
    stack: ExitStack

    def file(self, host: Host) -> Path:
        return self.home / str(host.number) / "file"

    def start(self, host: Host, *command: str | Path) -> subprocess.Popen[bytes]:
        """Start a program in the folder of a host. It ends with the race."""
        with host.space.entered():
            pipe = subprocess.PIPE
            process = subprocess.Popen(
                command, cwd=self.file(host).parent, stdin=pipe, stdout=pipe, bufsize=0
            )
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def serve(self, host: Host, config: str, *command: str) -> None:
        """Start a server whose last argument is a file with `config`, and wait until it listens."""
        path = self.file(host).with_name("config")
        path.write_text(config)
        self.start(host, *command, path)
        wait_until(lambda: bool(host.space.run("ss", "-Hlt")), f"{command[0]} listens")


Runner = Callable[[Race], Generator[None]]
"""Prepares a race and yields. Then it spreads the file, and yields again when all hosts have it."""


def write_noise(path: Path, mib: int) -> str:
    """Write a file in which no two chunks are equal. Return its SHA-256."""
    block = os.urandom(MIB - 8)
    with path.open("wb") as file:
        file.writelines(number.to_bytes(8) + block for number in range(mib))
        file.flush()
        os.fsync(file)
    return sha256_of(path)


def sha256_of(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def measure_race(runner: Runner, hosts: int, uplink_mb: int, mib: int, step: Step) -> Figures:
    """Spread a file once, and check all copies."""
    step("preparing", 0.0)
    with limited_hosts(hosts, uplink_mb, mib) as race, closing(runner(race)) as run:
        sha256 = write_noise(race.file(race.hosts[0]), mib)
        next(run)
        step("spreading", 0.3)
        began_s, before = time.monotonic(), usage()
        next(run)
        took_s, after = time.monotonic() - began_s, usage()
        next(run, None)
        wait_until(lambda: all(sha256_of(race.file(h)) == sha256 for h in race.hosts), "all copies are right")
    busy = (after.busy_s - before.busy_s) / (after.total_s - before.total_s)
    return {"last_fu": took_s / race.fu_s, "last_s": took_s, "machine_busy_percent": 100 * busy}


@contextmanager
def limited_hosts(hosts: int, uplink_mb: int, mib: int) -> Generator[Race]:
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dayfly-bench-")))
        race = Race(
            stack.enter_context(closing(Network(hosts))).hosts, home, mib * MIB / uplink_mb / 1e6, stack
        )
        for host in race.hosts:
            race.file(host).parent.mkdir()
            host.space.run(
                *f"tc qdisc add dev eth0 root tbf rate {uplink_mb}mbps burst 128kb latency 50ms".split()
            )
        yield race


def _dayfly(race: Race) -> Generator[None]:
    made = race.stack.enter_context(host_cluster())
    origin, *others = [made.add_on(host, "--data-dir", str(race.file(host).parent)) for host in race.hosts]
    made.wait_listening()
    made.wait_up()
    race.start(origin.host, "curl", "-fsST", "file", f"{origin.url}/v1/files/").communicate()
    yield

    def is_everywhere() -> bool:
        # A request would cost the nodes CPU time. They write this mark when their copy is safe on the disk.
        return all(any(race.file(node.host).parent.glob("files/*/whole")) for node in others)

    wait_until(is_everywhere, "all nodes have the file", 60 + 3 * race.fu_s)
    yield
    for host in race.hosts[1:]:
        race.file(host).symlink_to(next(race.file(host).parent.glob("files/*/bytes")))


def _nginx(race: Race) -> Generator[None]:
    origin, *others = race.hosts
    server = "http { access_log off; sendfile on; server { listen 80; root .; } }"
    config = f"daemon off; master_process off; pid pid; error_log stderr; events {{}} {server}"
    race.serve(origin, config, "nginx", "-p", ".", "-c")
    yield
    for curl in [race.start(host, "curl", "-fsSO", f"http://{origin.address}/file") for host in others]:
        curl.wait()
    yield


def _rsync(race: Race) -> Generator[None]:
    for host in race.hosts:
        config = f"uid = 0\nreverse lookup = no\nuse chroot = no\n[d]\npath = {race.file(host).parent}\n"
        race.serve(host, config, "rsync", "--daemon", "--no-detach", "--config")
    yield
    for source, host in pairwise(race.hosts):
        race.start(host, "rsync", "-W", "--inplace", f"rsync://{source.address}/d/file", ".").wait()
    yield


def _libtorrent(race: Race) -> Generator[None]:
    program, peers = Path(__file__).with_name("torrent_peer.py"), list[subprocess.Popen[bytes]]()
    for number, host in enumerate(race.hosts):
        addresses = [each.address for each in race.hosts[: number + 1]]
        peers.append(race.start(host, _python_with_libtorrent(), "-Wignore", program, *addresses))
        _read_line(peers[-1])
    yield
    for peer in peers:
        assert peer.stdin is not None
        peer.stdin.write(b"go\n")
    for peer in peers:
        _read_line(peer)
    yield


def _read_line(process: subprocess.Popen[bytes]) -> None:
    if process.stdout is None or not process.stdout.readline():
        raise AssertionError(f"{process.args!r} has ended")


@cache
def _python_with_libtorrent() -> str:
    """Return an interpreter that has libtorrent, or "". Debian's python3-libtorrent serves only its own."""
    for python in filter(shutil.which, (sys.executable, "/usr/bin/python3")):
        if subprocess.run([python, "-c", "import libtorrent"], capture_output=True).returncode == 0:
            return python
    return ""


RUNNERS: dict[str, Runner] = {"dayfly": _dayfly, "libtorrent": _libtorrent, "nginx": _nginx, "rsync": _rsync}


def is_installed(name: str) -> bool:
    if name == "libtorrent":
        return bool(_python_with_libtorrent())
    return name == "dayfly" or shutil.which(name) is not None
