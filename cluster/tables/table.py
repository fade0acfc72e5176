"""A map of entries with a merge rule, and the hashes by which two nodes find what differs.

Of two entries with one key, the one that `supersedes` the other stays. That must be a total order, so that
the merge is commutative, associative and idempotent.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from hashlib import sha256
from typing import Any, ClassVar, Protocol

import msgspec

from cluster.protocol.messages import Hello
from cluster.protocol.table_messages import (
    BUCKETS,
    HASH_BYTES,
    RegistryAnswer,
    RegistryHash,
    RegistryWant,
    TokenAnswer,
    TokenHash,
    TokenWant,
)


class Keyed(Protocol):
    @property
    def key(self) -> Any: ...


class Table[E: Keyed](ABC):
    """A replicated map. A subclass supplies the merge rule, the limits and the wire format.

    Attributes:
        feature: in the `Hello` of a node that has this table. It also names the table in `engine_io`.
        version: rises with each change. A lazy one counts only at the next `flush`.
    """

    feature: ClassVar[str]
    hash_message: ClassVar[type[TokenHash | RegistryHash]]
    want_message: ClassVar[type[TokenWant | RegistryWant]]
    answer_message: ClassVar[type[TokenAnswer | RegistryAnswer]]

    def __init__(self, entries: Iterable[E] = ()) -> None:
        self._buckets: list[dict[Any, E]] = [{} for _ in range(BUCKETS)]
        self._hashes = [0] * BUCKETS  # each the XOR of its entries' digests
        self._count = 0
        self.version = 0
        self._has_lazy = False
        for entry in entries:
            self.merge(entry, bounded=False)

    @abstractmethod
    def bucket_of(self, key: Any) -> int:
        """Return a number that is the same on all nodes, and spreads the keys evenly."""

    @abstractmethod
    def supersedes(self, new: E, held: E) -> bool: ...

    @abstractmethod
    def has_room(self, new: E, held: E | None) -> bool:
        """Return whether a peer's entry is within the table's limits."""

    @abstractmethod
    def to_wire(self, entry: E) -> msgspec.Struct: ...

    @abstractmethod
    def from_wire(self, wire: Any) -> E:
        """Return the entry that a peer has sent. Raises ValueError."""

    @abstractmethod
    def hashes_in(self, hello: Hello) -> bytes: ...

    @abstractmethod
    def wanted_by(self, poll: Any) -> Sequence[Any]:
        """Return what a poll of this table asks for, as arguments of `holds`."""

    @abstractmethod
    def holds(self, wanted: Any) -> bool: ...

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[E]:
        return (entry for bucket in self._buckets for entry in bucket.values())

    def get(self, key: Any) -> E | None:
        return self._buckets[self.bucket_of(key) % BUCKETS].get(key) if key else None

    def digest_of(self, entry: E) -> int:
        return int.from_bytes(sha256(msgspec.msgpack.encode(self.to_wire(entry))).digest()[:HASH_BYTES])

    def merge(self, entry: E, *, bounded: bool) -> bool:
        """Take the entry if it wins, and return whether it did. With `bounded` it must also have room."""
        held = self.get(entry.key)
        if held is not None and not self.supersedes(entry, held):
            return False
        if bounded and not self.has_room(entry, held):
            return False
        if held is not None:
            self._remove(held)
        self._insert(entry)
        if self.is_lazy(entry):
            self._has_lazy = True
        else:
            self.version += 1
        return True

    def is_lazy(self, entry: E) -> bool:
        """Return whether each node derives this entry, so that it need not be flooded or saved at once."""
        return False

    def flush(self) -> None:
        """Count the lazy changes as one, so that the table is due to be saved."""
        if self._has_lazy:
            self.version += 1
        self._has_lazy = False

    def _insert(self, entry: E) -> None:
        self._buckets[self.bucket_of(entry.key) % BUCKETS][entry.key] = entry
        self._toggle_hash(entry)
        self._count += 1

    def _remove(self, entry: E) -> None:
        del self._buckets[self.bucket_of(entry.key) % BUCKETS][entry.key]
        self._toggle_hash(entry)
        self._count -= 1

    def _toggle_hash(self, entry: E) -> None:
        """Add the entry to its bucket's hash, or take it out again."""
        self._hashes[self.bucket_of(entry.key) % BUCKETS] ^= self.digest_of(entry)

    @property
    def hashes(self) -> bytes:
        """The hashes of all buckets, joined; empty for an empty table."""
        return b"".join(each.to_bytes(HASH_BYTES) for each in self._hashes) if self._count else b""

    @property
    def hash(self) -> bytes:
        return sha256(self.hashes).digest()[:HASH_BYTES]

    def differing(self, hashes: bytes) -> list[E]:
        """Return the entries that a table with these `hashes` may lack."""
        ours, size = self.hashes, HASH_BYTES
        return [
            entry
            for at, bucket in enumerate(self._buckets)
            if ours[at * size : (at + 1) * size] != hashes[at * size : (at + 1) * size]
            for entry in bucket.values()
        ]
