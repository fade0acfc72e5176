"""Run `docs/examples/original_cluster.py` between a Dayfly node and the real go-libp2p, on two test hosts.

With `DAYFLY_TEST_LONG=1`, the old record has a minute to live and is repeated for ten minutes after its end.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.hosts.network import Host, network
from tests.hosts.nodes import HostNode, host_cluster, seconds
from tests.processes import ROOT, wait_until
from validator.md5 import sign

DAY = 86_400
AS_NOBODY = ("--reuid=65534", "--regid=65534", "--clear-groups")
SYSTEM_PYTHON = "/usr/bin/python3.11"  # `libp2p-go` needs this version, and every user can run this file


def environment(folder: Path, python: str, *packages: str | Path) -> Path:
    """Make a Python environment and return its interpreter."""
    made = folder / "bin" / "python"
    pip = (sys.executable, "-m", "pip", "--python", made, "install", "--no-compile", *packages)
    for command in ((python, "-m", "venv", "--without-pip", folder), pip):
        done = subprocess.run(command, capture_output=True, text=True, umask=0o022)
        assert done.returncode == 0, done.stderr
    return made


@contextmanager
def running(
    host: Host, *command: str | Path, output: Path = Path(os.devnull)
) -> Generator[subprocess.Popen[bytes]]:
    """Run a program on a host until the block ends. `command` can begin with options for `setpriv`."""
    with host.space.entered(), output.open("wb") as file:
        process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", *command],
            stdin=subprocess.PIPE,
            stdout=file,
            bufsize=0,
            cwd="/",
        )
    with process:
        try:
            yield process
        finally:
            process.kill()


@dataclass
class GoPeer:
    """A process that runs `original_peer.py`, and the file to which it prints."""

    process: subprocess.Popen[bytes]
    output: Path

    def post(self, id: str, end_s: float) -> None:
        """Store a record whose 24 hours end at this Unix time."""
        record = {"id": id, "raw": "grüße", "signature": sign("grüße"), "time_stamp": str(int(end_s) - DAY)}
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps(record).encode() + b"\n")

    @property
    def address(self) -> str:
        """The libp2p address of the peer."""
        return self.output.read_text().split("\n")[0]

    @property
    def received(self) -> dict[str, dict[str, str]]:
        """The records that the peer has received, by id."""
        return {record["id"]: record for record in map(json.loads, self.output.read_text().split("\n")[1:-1])}


@pytest.fixture
def sides() -> Generator[tuple[HostNode, GoPeer, tuple[str | Path, ...]]]:
    """Provide a Dayfly node, a Go peer on another host, and the command that starts the example."""
    if not Path(SYSTEM_PYTHON).exists():
        pytest.skip(f"{SYSTEM_PYTHON} is missing")
    with network(2) as net, host_cluster() as cluster, tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)
        # Both packages have a module `libp2p`, so each gets its own environment.
        go = environment(folder / "go", SYSTEM_PYTHON, "libp2p-go==0.1.4", "multiaddr==0.0.9")
        python = environment(folder / "py", SYSTEM_PYTHON, "libp2p==0.8.1", f"git+{ROOT.as_uri()}@a9bbfd02")
        node = cluster.add_on(net.hosts[0], multicast=False).wait_ready()
        peer = (go, "-c", Path(__file__).with_name("original_peer.py").read_text(), str(seconds(1, 20)))
        with running(net.hosts[1], *AS_NOBODY, *peer, output=folder / "output") as process:
            example = (python, ROOT / "docs/examples/original_cluster.py", node.url)
            yield node, GoPeer(process, folder / "output"), example


def has(node: HostNode, id: str) -> bool:
    """Return whether the node shows a record with this id."""
    return node.ask("GET", f"/v1/records/{id}").status == 200


def exchange(node: HostNode, peer: GoPeer, name: str) -> None:
    """Post a record on each side, and check that it reaches the other side."""
    peer.post(f"go/{name}", time.time() + DAY)
    wait_until(lambda: has(node, f"go/{name}"), f"Dayfly has go/{name}", 180)
    assert node.get(f"/v1/records/go/{name}")["raw"] == "grüße"
    stamp = str(node.post("你好", name)["time_stamp"] // 1000)
    wait_until(lambda: name in peer.received, f"the Go peer has {name}")
    assert peer.received[name] == {"id": name, "raw": "你好", "signature": sign("你好"), "time_stamp": stamp}


def let_a_record_end(node: HostNode, peer: GoPeer) -> None:
    """Post the record `old` on the Go peer shortly before its end. Check that Dayfly ends it on time."""
    began_s = time.time()
    end_s = int(began_s + seconds(30, 60))
    peer.post("old", end_s)
    wait_until(lambda: has(node, "old"), "Dayfly has the old record")
    old = node.get("/v1/records/old")
    late_s, travel_s = old["expires_at"] / 1000 - end_s, old["time_stamp"] / 1000 - began_s
    assert 0 <= late_s <= 1 + travel_s
    wait_until(lambda: not has(node, "old"), "the old record is gone", 120)
    print(
        f"the old record arrived in {travel_s:.2f} s and was gone {time.time() - end_s:.2f} s after its end"
    )


@pytest.mark.release
@pytest.mark.usefixtures("package_index")
@pytest.mark.timeout(1800)
def test_both_sides_are_one_cluster(sides: tuple[HostNode, GoPeer, tuple[str | Path, ...]]) -> None:
    """Posts cross in both directions. An expired record does not return, even if the example restarts."""
    node, peer, example = sides
    node.post("posted before the example ran", "early")
    peer.post("immortal", time.time() - DAY)
    peer.post(".media/refused-by-dayfly", time.time() + DAY)
    with running(node.host, *example):
        exchange(node, peer, "mdns")
        let_a_record_end(node, peer)
        wait_until(lambda: "early" in peer.received, "the Go peer has the early record")
    assert peer.received.keys() == {"early", "mdns"}, "the example must send nothing back"

    with running(node.host, *example, "--peer", peer.address):
        exchange(node, peer, "restarted")
        until_s = time.monotonic() + seconds(5, 600)
        wait_until(lambda: has(node, "old") or time.monotonic() > until_s, "the repetitions are over", 700)
        exchange(node, peer, "last")

    ids = {"early", "mdns", "go/mdns", "restarted", "go/restarted", "last", "go/last"}
    assert {record["id"] for record in node.listing()} == ids
    counted = node.get("/v1/node")["admission"]
    assert (counted["accepted"], counted["conflict"]) == (len(ids | {"old"}), 0)
