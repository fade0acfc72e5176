"""Test that a cluster without disks keeps its records when its nodes are replaced one after another.

Orchestrators replace nodes in this way. Each new node gets a new address, and its network often works only
some seconds after its start. The next old node is stopped as soon as the new one says that it is ready.
"""

import time
from collections.abc import Generator
from pathlib import Path

import pytest

from tests.hosts.names import NAME, write_names
from tests.hosts.network import Network, network
from tests.hosts.nodes import PEER_PORT, host_cluster

pytestmark = pytest.mark.heavy  # uses real time and needs root

CLOSED_S = 6.0
"""How long a new node cannot reach the other one."""
RECORDS = 50


@pytest.fixture
def two() -> Generator[Network]:
    """Provide a separate network, because the test changes the addresses of its hosts."""
    with network(2) as made:
        yield made


def test_no_record_is_lost_when_all_nodes_are_replaced(two: Network, tmp_path: Path) -> None:
    """A new node that can reach nobody is not ready. When it is ready, it has all records."""
    names = tmp_path / "hosts"
    write_names(names, two.hosts)
    with host_cluster("--join", f"{NAME}:{PEER_PORT}") as cluster:
        nodes = [cluster.add_on(host, multicast=False, names=names) for host in two.hosts]
        cluster.wait_listening()
        cluster.wait_up()
        for number in range(RECORDS):
            cluster.ledger.post(nodes[0], f"{number}", "x")
        cluster.wait_complete(20)
        for node in nodes:
            node.kill()
            two.split([node.host])
            node.host.move(f"{node.host.address}0")
            write_names(names, two.hosts)
            opens_s = time.monotonic() + CLOSED_S
            node.start()
            while time.monotonic() < opens_s:
                assert not node.answers, "the node is ready before it can reach the other one"
                time.sleep(0.1)
            two.heal()
            node.wait_ready()
            assert node.records == RECORDS
        cluster.wait_complete(20)
