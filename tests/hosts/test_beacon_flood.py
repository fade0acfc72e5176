"""Test that forged beacons in large numbers cause only a limited number of attempts to connect."""

import contextlib
import subprocess
import sys
import time
from collections.abc import Generator
from dataclasses import dataclass
from pathlib import Path

import pytest

from cluster.membership.candidates import BEACON_DIALS_PER_S
from cluster.membership.dial_limits import DIALS_IN_FLIGHT_MAX
from tests.background import Background
from tests.hosts.network import Host, Network, network
from tests.hosts.nodes import HostCluster, HostNode, host_cluster, seconds
from tests.hosts.watch import Watch
from tests.processes import ROOT, wait_until

pytestmark = pytest.mark.heavy  # uses real time and ten processes

PER_S = 10_000
FOUND_S_MAX = 10.0
RSS_MIB_MAX = 32
"""How much the memory of a node may grow. A node remembers only a limited number of addresses, which take
about 10 MB."""

DEAF = "table ip deaf {\nchain input {\ntype filter hook input priority 0\ntcp flags syn drop\n}\n}\n"


@pytest.fixture
def small() -> Generator[Network]:
    """Provide a separate network, because every host in it receives the forged beacons."""
    with network(6) as made:
        yield made


@dataclass
class Flood:
    """How many beacons were sent, and how fast. This is known at the end."""

    per_s: float = 0.0


@contextlib.contextmanager
def flood(host: Host, cluster: HostCluster) -> Generator[Flood]:
    """Send forged beacons from `host` until the `with` block ends."""
    # On a busy machine the sender keeps its rate only if it comes before the other tests.
    wrappers = ["nice", "-n", "-15", "setpriv", "--pdeathsig", "KILL"]
    program = [*wrappers, sys.executable, "-m", "tests.hosts.flood"]
    arguments = [cluster.name, cluster.group, host.address, str(PER_S)]
    with host.space.entered():
        process = subprocess.Popen(
            [*program, *arguments], cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
    made = Flood()
    with process:
        assert process.stdout is not None
        assert process.stdout.readline() == "begun\n"
        try:
            yield made
        finally:
            made.per_s = float(process.communicate()[0])


class InFlight(Background):
    """Count every few milliseconds how many connections each node is trying to open, and keep the largest
    number."""

    def __init__(self, nodes: list[HostNode]) -> None:
        super().__init__()
        self._tables = [Path(f"/proc/{n.pid}/net/tcp") for n in nodes]
        self.most = 0

    def run(self) -> None:
        """Count until the thread is stopped."""
        while not self.over.wait(0.02):
            for table in self._tables:
                # The kernel's table changes while we read it. Connections in two successive readings existed
                # at the same time.
                self.most = max(self.most, len(_waiting(table) & _waiting(table)))


def _waiting(table: Path) -> set[str]:
    """Return the local addresses of all connections that are still being opened (state SYN_SENT, 02)."""
    rows = (line.split() for line in table.read_text().splitlines()[1:])
    return {row[1] for row in rows if row[3] == "02"}


@pytest.fixture
def three(small: Network) -> Generator[HostCluster]:
    """Start three linked nodes on hosts 1 to 3."""
    with host_cluster() as cluster:
        for host in small.hosts[:3]:
            cluster.add_on(host)
        cluster.wait_listening()
        cluster.wait_up()
        yield cluster


def test_a_flood_of_forged_beacons_leads_to_few_dials_and_no_answer(
    small: Network, three: HostCluster
) -> None:
    """The nodes still work, use little more memory, send no reply, and respect both limits for attempts to
    connect.

    First the ports of the attacker are closed. Each attempt ends at once, so this tests the limit per second.
    Then the ports do not answer. Each attempt waits, so this tests the limit for attempts at the same time.
    """
    forger, nodes, half_s = small.hosts[5], three.hosted, seconds(5, 30)
    grown_mib = -_rss_mib(nodes[0])
    with Watch(forger) as watch, InFlight(nodes) as flight, flood(forger, three) as sent:
        began = time.monotonic()
        time.sleep(half_s)
        forger.space.run("nft", "-f", "-", script=DEAF)
        three.ledger.post(nodes[0], "meanwhile", "posted in a flood")
        time.sleep(half_s)
        listed_s = three.wait_complete(5)
        lasted_s = time.monotonic() - began
        grown_mib += _rss_mib(nodes[0])
        rows = len(nodes[0].get("/v1/peers")["peers"])
    dials = [watch.connects.get(host.address, []) for host in small.hosts[:3]]
    print(
        f"\n{sent.per_s:.0f} forged beacons a second for {lasted_s:.0f} s: dials to the forger "
        f"{[len(d) for d in dials]} by 3 nodes, at most {max(map(_most_in_a_second, dials))} in any second "
        f"and {flight.most} in flight; memory {grown_mib:+.1f} MiB; a post was listed by all "
        f"within {listed_s:.2f} s; packets to the forger besides: {dict(watch.others) or 'none'}"
    )
    assert sent.per_s > PER_S / 2, "the attacker sent too few beacons"
    for times in dials:
        # A node may save up the attempts of one second. Half a second is for the delay until a packet is
        # seen.
        assert 0 < len(times) <= BEACON_DIALS_PER_S * (1.5 + times[-1] - times[0])
        assert _most_in_a_second(times) <= BEACON_DIALS_PER_S * 2.5
    assert 0 < flight.most <= DIALS_IN_FLIGHT_MAX
    assert not watch.others
    assert grown_mib < RSS_MIB_MAX
    assert rows == 2, "a node that is known only from a beacon is not a peer"


@pytest.mark.parametrize("forger_is", ["closed", "silent"])
def test_a_node_that_starts_in_a_flood_is_found(small: Network, three: HostCluster, forger_is: str) -> None:
    """Within ten seconds after its first answer the new node is linked with all others. This must work if
    attempts to connect to the attacker fail at once, and also if they wait."""
    forger = small.hosts[5]
    if forger_is == "silent":
        forger.space.run("nft", "-f", "-", script=DEAF)
    with flood(forger, three) as sent:
        time.sleep(seconds(4, 20))
        found_s = _newcomer(three, small.hosts[3])
    print(
        f"\n{sent.per_s:.0f} forged beacons a second, {forger_is} ports: linked with all in {found_s:.1f} s"
    )
    assert sent.per_s > PER_S / 2, "the attacker sent too few beacons"
    assert found_s < FOUND_S_MAX


def _newcomer(cluster: HostCluster, host: Host) -> float:
    """Start one more node. Return the seconds from its first answer until it is linked with all others."""
    node = cluster.add_on(host)
    wait_until(lambda: node.listens, "the new node answers", 30)
    return cluster.wait_up(FOUND_S_MAX + 5)


def _most_in_a_second(times: list[float]) -> int:
    return max((sum(start <= t < start + 1 for t in times) for start in times), default=0)


def _rss_mib(node: HostNode) -> float:
    status = Path(f"/proc/{node.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) / 1024 for line in status if line.startswith("VmRSS"))
