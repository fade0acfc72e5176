"""Test that a node with default settings sends nothing to the network. It must use only this machine.

The node runs in its own network namespace. Besides loopback, this namespace has one end of a cable (veth)
with an address and a default route. The kernel counts the packets on this cable. The namespace itself sends a
few packets when the cable starts, so IPv6 is off, and counting starts after that.
"""

import json
import os
import subprocess
import sys
import textwrap
from dataclasses import dataclass

import pytest

from tests.processes import ROOT

INSIDE = """
set -e
ip link set lo up
ip link add cable type veth peer name far
echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6 2>/dev/null || true
ip addr add 10.77.0.1/24 dev cable
ip link set cable up
ip link set far up
ip route add default dev cable
exec "$@"
"""

RUN = """
import json, sys
sys.path.insert(0, ".")
from pathlib import Path
from tests.processes import Cluster, wait_until

def sent():
    lines = Path("/proc/net/dev").read_text().splitlines()
    return next(int(l.split(":")[1].split()[9]) for l in lines if l.strip().startswith("cable:"))

cluster = Cluster(*sys.argv[1:])
before = sent()
try:
    a, b = cluster.start(2)
    a.post("hello")
    cluster.wait_equal(1)
    bound = (Path("/proc/net/tcp").read_text() + Path("/proc/net/udp").read_text()).splitlines()
    listening = [l.split()[1] for l in bound if " 0A " in l or "00000000:0000 07" in l]
    print(json.dumps({"sent": sent() - before, "listening": listening}))
finally:
    cluster.close()
"""


@dataclass
class Seen:
    """The result: number of packets that were sent on the cable, and the local addresses that listen, in the
    kernel's notation."""

    sent: int
    listening: list[str]


def run_beside_a_cable(*options: str) -> Seen:
    """Start two nodes in the namespace, post a record, and count the packets on the cable."""
    if sys.platform != "linux":
        pytest.skip("only Linux has network namespaces")
    wrap = ["unshare", "--net", "--mount-proc", "--fork", "--pid"]
    if os.geteuid() != 0:
        wrap[1:1] = ["--user", "--map-root-user"]
    try:
        probe = subprocess.run(
            [*wrap, "sh", "-c", INSIDE, "sh", "true"], capture_output=True, text=True, timeout=60, check=False
        )
    except FileNotFoundError as error:
        pytest.skip(f"the command {error.filename} is missing")
    if probe.returncode:
        pytest.skip(f"this machine does not allow a new network namespace: {probe.stderr.strip()[-200:]}")
    done = subprocess.run(
        [*wrap, "sh", "-c", INSIDE, "sh", sys.executable, "-c", textwrap.dedent(RUN), *options],
        capture_output=True,
        text=True,
        timeout=90,
        cwd=ROOT,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    seen = json.loads(done.stdout)
    return Seen(seen["sent"], seen["listening"])


@pytest.mark.heavy
def test_nothing_leaves_loopback_by_default() -> None:
    """Two nodes find each other and exchange a record. They send no packet on the cable, and open no port for
    other machines."""
    seen = run_beside_a_cable()

    assert seen.sent == 0
    assert seen.listening
    # Allowed are loopback addresses and the multicast group for beacons (239.255.77.78 in the kernel's byte
    # order). The nodes join this group only on loopback.
    assert all(a.startswith(("0100007F:", "4E4DFFEF:")) for a in seen.listening), seen


@pytest.mark.heavy
def test_with_lan_the_node_announces_itself() -> None:
    """With --lan the same test counts beacons on the cable. This shows that the test above can fail."""
    seen = run_beside_a_cable("--lan")

    assert seen.sent > 0
