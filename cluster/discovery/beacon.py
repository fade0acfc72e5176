"""Encode and decode beacons: small multicast packets that say "a node of this cluster listens here".

Nodes never answer a beacon. A false one can only cause a few attempts to connect.
"""

import struct
from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import blake2b
from hmac import compare_digest
from random import Random

from cluster.protocol.messages import NODE_ID_BYTES

# Layout, big-endian: magic and version (4 bytes), cluster tag (8), node id (16), TCP port (2), epoch (8), tag
# (16). The epoch is the start of the node, for people who look at the network. No decision depends on it,
# because a node whose clock was set back must still be found.
_MAGIC = b"DFB1"
_LAYOUT = struct.Struct(f">4s8s{NODE_ID_BYTES}sHQ")
_TAG_BYTES = 16

BEACON_BYTES = _LAYOUT.size + _TAG_BYTES


@dataclass(frozen=True, slots=True)
class Beacon:
    """The content of a beacon, the multicast message by which a node tells others its address.

    `epoch_ms` is when the node started, in Unix milliseconds.
    """

    node_id: bytes
    port: int
    epoch_ms: int


def open_beacon_key(cluster: str) -> bytes:
    """Derive a key from the cluster's name. A cluster without a secret key uses it to recognise its own
    beacons (multicast discovery packets)."""
    return blake2b(cluster.encode(), digest_size=32, person=b"dayfly-beacon").digest()


class BeaconCodec:
    """Encode and decode beacons: the short multicast messages with which the nodes of one cluster find each
    other."""

    def __init__(self, keys: Sequence[bytes]) -> None:
        self.use(keys)

    def use(self, keys: Sequence[bytes]) -> None:
        """Replace the secret keys (32 bytes each) by which nodes recognise the beacons of their own cluster.
        The first key marks new beacons."""
        self._keys = [(blake2b(b"cluster", digest_size=8, key=key).digest(), key) for key in keys]

    def encode(self, beacon: Beacon) -> bytes:
        """Return the bytes of a beacon, to be sent as one UDP packet."""
        cluster_tag, key = self._keys[0]
        body = _LAYOUT.pack(_MAGIC, cluster_tag, beacon.node_id, beacon.port, beacon.epoch_ms)
        return body + _tag(body, key)

    def decode(self, datagram: bytes) -> Beacon | None:
        """Read the beacon in a UDP packet. Return None if the packet does not come from a node of this
        cluster."""
        if len(datagram) != BEACON_BYTES or datagram[:4] != _MAGIC:
            return None
        body, tag = datagram[:-_TAG_BYTES], datagram[-_TAG_BYTES:]
        key = next((key for cluster_tag, key in self._keys if cluster_tag == body[4:12]), None)
        if key is None or not compare_digest(tag, _tag(body, key)):
            return None
        return _content(body)

    def decode_other(self, datagram: bytes) -> tuple[bytes, Beacon] | None:
        """Decode a beacon (a discovery packet) of another cluster. It cannot be verified, and may be forged.

        Return the 8 bytes that identify that cluster, and the beacon. Return None for all other packets.
        """
        if len(datagram) != BEACON_BYTES or datagram[:4] != _MAGIC:
            return None
        mark, beacon = datagram[4:12], _content(datagram[:-_TAG_BYTES])
        return None if beacon is None or mark in (ours for ours, _ in self._keys) else (mark, beacon)


def _content(body: bytes) -> Beacon | None:
    _, _, node_id, port, epoch_ms = _LAYOUT.unpack(body)
    return Beacon(node_id, port, epoch_ms) if port else None


# The key is derived from the cluster key, so only nodes with the cluster key can make a beacon. In a cluster
# without one, it is derived from the name of the cluster, and only keeps clusters apart.
def _tag(body: bytes, key: bytes) -> bytes:
    return blake2b(body, digest_size=_TAG_BYTES, key=key).digest()


BURST_S = (0.2, 0.8)
SEARCHING_S = 5.0
COMPLETE_S = 30.0
"""How many seconds pass between two beacons of a node that has found all others. Before that it sends them
more often."""
# A beacon every second, as in Zyre, would flood large networks (czmq issue 902).


class BeaconSchedule:
    """Decide when this node sends its next beacon."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._burst = list(BURST_S)
        self.next_s = 0.0  # the time of the next beacon in monotonic seconds

    def due(self, now_s: float, *, complete: bool) -> bool:
        """Return whether to send a beacon (a discovery packet) now. If so, schedule the next one. `complete`
        means that this node has found all others, so beacons can be rare."""
        if now_s < self.next_s:
            return False
        wait_s = COMPLETE_S if complete else SEARCHING_S
        self.next_s = now_s + (self._burst.pop(0) if self._burst else wait_s * self._rng.uniform(0.8, 1.2))
        return True

    def hurry(self, now_s: float) -> None:
        """Send the next beacon soon, because the link to a node was lost. The beacon helps that node to find
        us again."""
        self.next_s = min(self.next_s, now_s + SEARCHING_S)
