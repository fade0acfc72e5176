"""What a damaged file of the registry has cost, and whether peers have made up for it. No I/O.

The files hold a `Mark` of each entry apart from the entry itself, so a node usually knows what it has lost.
If the first line of a file is damaged too, it does not, and a peer that lacks the entries can end the loss.
"""

from typing import NamedTuple, Self
from zlib import crc32

from msgspec import Struct

from cluster.protocol.table_messages import HASH_BYTES, RegistryEntry
from cluster.registry.table import RegistryTable


class Mark(NamedTuple):
    """Identifies an entry by the CRC-32 of its key, and its version."""

    key_crc: int
    version: int


def mark_of(entry: RegistryEntry) -> Mark:
    return Mark(crc32(entry.key.encode()), entry.version)


class Loss(Struct, frozen=True):
    """The entries that a node has lost.

    Attributes:
        marks: the entries that are known to be lost.
        has_unknown: further entries may be lost.
    """

    marks: frozenset[Mark] = frozenset()
    has_unknown: bool = False

    def join(self, other: Self) -> Loss:
        return Loss(self.marks | other.marks, self.has_unknown or other.has_unknown)


class Repair:
    """Judges whether peers have made up for a loss.

    That takes the whole table of a peer. But a peer may be new, outdated or damaged itself. So each marked
    entry must be back too, at its version or a later one. For unknown entries, the peer must not be new.
    """

    def __init__(self, loss: Loss, table: RegistryTable) -> None:
        self._loss = loss
        self._table = table
        self._has_compared = False
        # The peers that came without a table. On a later link, they have only what they got from this node.
        self._new_peers = set[bytes]()

    def note_comparison(self, peer: bytes, hashes: bytes) -> None:
        """Note that the whole table of a peer has arrived. `hashes` are those of its `Hello`."""
        if self._has_compared:
            return
        if self._loss.has_unknown and _is_new(hashes):
            self._new_peers.add(peer)
        self._has_compared = peer not in self._new_peers

    def is_complete(self) -> bool:
        if not self._has_compared:
            return False
        versions: dict[int, int] = {}
        for key_crc, version in map(mark_of, self._table):
            versions[key_crc] = max(version, versions.get(key_crc, 0))
        return all(versions.get(mark.key_crc, -1) >= mark.version for mark in self._loss.marks)


def _is_new(hashes: bytes) -> bool:
    """Return whether at most one bucket has entries, as on a new machine, which has only its own."""
    buckets = (hashes[at : at + HASH_BYTES] for at in range(0, len(hashes), HASH_BYTES))
    return sum(1 for bucket in buckets if any(bucket)) <= 1
