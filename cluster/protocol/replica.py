"""What the cluster needs of the node's store."""

from collections.abc import Sequence
from typing import Protocol

import msgspec

from cluster.protocol.items import Holdings
from cluster.protocol.messages import WireRecord
from validator import Record


class Admitted(msgspec.Struct):
    """The outcome of `Replica.admit`. The lists hold digests.

    Attributes:
        known: held already.
        ignored: not stored, through no fault of the peer: expired, say, or the loser of a conflict.
        rejected: how many were invalid. Correct nodes never send any.
        full: whether the store had no space for one.
        large: those of `stored` that are announced instead of pushed.
        lost: held records that a new one with the same id has replaced.
    """

    stored: list[bytes] = []
    known: list[bytes] = []
    ignored: list[bytes] = []
    rejected: int = 0
    full: bool = False
    large: list[bytes] = []
    lost: list[bytes] = []


class Replica(Holdings, Protocol):
    """The node's records, as the cluster sees them. `node` implements it, and no method raises."""

    def admit(self, records: Sequence[WireRecord], peer: str) -> Admitted:
        """Validate, store and publish records. `peer` is the sender's node id in hex."""
        ...

    def lookup(self, digests: Sequence[bytes]) -> list[Record]:
        """Return the live records among these that can be read, in the same order."""
        ...

    def read_requested(self, digests: Sequence[bytes]) -> list[Record | None]:
        """Return the live record, or None, for each of the first digests. A slow disk makes them few.

        The list is empty if the first record is held but cannot be read.
        """
        ...

    def read_page(self, after: bytes, count_max: int) -> tuple[list[Record], bool]:
        """Return up to `count_max` records after the key `after`, in key order, and whether to read on."""
        ...
