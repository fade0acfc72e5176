"""Test damaged and forged beacons. A node ignores damaged ones, and forged ones cause only a few attempts to
connect.

The random seed is fixed. With `DAYFLY_TEST_LONG=1` the test sends 20,000 beacons instead of 3,000.
tests/hosts/test_beacon_flood.py sends them from another host and counts the attempts on the network.
"""

import socket
import time
from collections.abc import Iterator
from random import Random

import pytest

from cluster.address import parse_address
from cluster.discovery.beacon import BEACON_BYTES, Beacon, BeaconCodec, open_beacon_key
from cluster.membership.candidates import BEACON_DIALS_PER_S
from tests.background import Background
from tests.hostile.siege import LONG, besieged, two_nodes
from tests.processes import Cluster, wait_until

BEACONS = 20_000 if LONG else 3_000


@pytest.fixture(scope="module")
def nodes() -> Iterator[Cluster]:
    """Start two linked nodes that receive beacons."""
    with two_nodes() as made:
        yield made


class DeadEnd(Background):
    """A port without a node behind it. It counts connections and closes them."""

    def __init__(self) -> None:
        super().__init__()
        self._socket = socket.create_server(("127.0.0.1", 0))
        self._socket.settimeout(0.05)
        self.port = int(self._socket.getsockname()[1])
        self.dials = 0

    def __exit__(self, *exception: object) -> None:
        super().__exit__(*exception)
        self._socket.close()

    def run(self) -> None:
        """Count connections until the thread is stopped."""
        while not self.over.is_set():
            try:
                self._socket.accept()[0].close()
                self.dials += 1
            except TimeoutError:
                pass


def damaged(beacon: bytes, rng: Random) -> bytes:
    """Return a damaged beacon: cut off, extended, changed, or replaced by random bytes."""
    match rng.randrange(4):
        case 0:
            return beacon[: rng.randrange(BEACON_BYTES)]
        case 1:
            return beacon + rng.randbytes(rng.randint(1, 1_000))
        case 2:
            return rng.randbytes(BEACON_BYTES)
        case _:
            at = rng.randrange(BEACON_BYTES)
            return beacon[:at] + bytes([beacon[at] ^ 1 << rng.randrange(8)]) + beacon[at + 1 :]


@pytest.mark.heavy
def test_damaged_and_forged_beacons_cost_a_dial_now_and_then(nodes: Cluster) -> None:
    """Half of the beacons are damaged. The others are valid but name wrong addresses. The nodes answer none
    of them."""
    rng, codec = Random(22), BeaconCodec([open_beacon_key(nodes.name)])
    group = parse_address(nodes.group)
    with DeadEnd() as end, socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as out:
        out.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton("127.0.0.1"))
        out.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_TTL, 0)
        out.bind(("127.0.0.1", 0))
        began = time.monotonic()
        with besieged(nodes, f"{BEACONS} forged beacons"):
            for number in range(BEACONS):
                beacon = codec.encode(Beacon(rng.randbytes(16), end.port, rng.randrange(2**64)))
                out.sendto(damaged(beacon, rng) if number % 2 else beacon, group)
                # send slowly, because beacons that do not fit into the socket's buffer would be lost
                if number % 100 == 99:
                    nodes.nodes[0].get("/v1/peers")
        wait_until(lambda: end.dials > 0, "a node dials the wrong address")
        lasted_s = time.monotonic() - began
        out.setblocking(False)
        with pytest.raises(BlockingIOError):
            out.recv(100)
    print(
        f"{end.dials} attempts to connect to a wrong address in {lasted_s:.1f} s by {len(nodes.nodes)} nodes"
    )
    assert end.dials <= len(nodes.nodes) * BEACON_DIALS_PER_S * (lasted_s + 2)
    assert all(len(node.peers) == 1 for node in nodes.nodes)
