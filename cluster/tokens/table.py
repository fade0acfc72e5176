"""The token table and its merge rule: a union in which `revoked` wins (a two-phase set).

Of two entries with one key, the greater in (revoked, digest) stays. That is a total order, so the merge is
commutative, associative and idempotent, and needs no clock.
"""

from collections.abc import Container, Iterable, Iterator
from hashlib import sha256

import msgspec

from cluster.protocol.messages import TOKEN_BUCKETS, TOKEN_HASH_BYTES, WireEntry
from cluster.tokens.entry import Entry

# From here on a node refuses to add. Revoked entries count, because they stay for ever.
ENTRIES_MAX = 16_384
# From here on it ignores new keys from peers. The margin is for additions on several nodes at once.
MERGED_MAX = ENTRIES_MAX + 4_096


def to_wire(entry: Entry) -> WireEntry:
    return WireEntry(*(getattr(entry, field) for field in WireEntry.__struct_fields__))


def from_wire(wire: WireEntry) -> Entry:
    """Raises ValueError."""
    return Entry(**msgspec.structs.asdict(wire))


def digest_of(entry: Entry) -> int:
    return int.from_bytes(sha256(msgspec.msgpack.encode(to_wire(entry))).digest()[:TOKEN_HASH_BYTES])


def supersedes(new: Entry, held: Entry) -> bool:
    return new != held and (new.revoked, digest_of(new)) > (held.revoked, digest_of(held))


class Table:
    """Attributes:
    version: rises with each change.
    local: keys that hold on this node only. Even a full table takes their revocations.
    """

    def __init__(self, entries: Iterable[Entry] = ()) -> None:
        self._buckets: list[dict[bytes, Entry]] = [{} for _ in range(TOKEN_BUCKETS)]
        self._hashes = [0] * TOKEN_BUCKETS  # each the XOR of its entries' digests
        self._count = 0
        self.version = 0
        self.local: Container[bytes] = ()
        for entry in entries:
            self.merge(entry, bounded=False)

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Entry]:
        return (entry for bucket in self._buckets for entry in bucket.values())

    def get(self, key: bytes) -> Entry | None:
        return self._buckets[key[0] % TOKEN_BUCKETS].get(key) if key else None

    def merge(self, entry: Entry, *, bounded: bool) -> bool:
        """Return whether the table changed."""
        at = entry.key[0] % TOKEN_BUCKETS
        held = self._buckets[at].get(entry.key)
        if held is None:
            # Ignoring a revocation is safe here: the table never shrinks, so it will not take the token.
            if bounded and self._count >= MERGED_MAX and not (entry.revoked and entry.key in self.local):
                return False
            self._count += 1
        elif supersedes(entry, held):
            self._hashes[at] ^= digest_of(held)
        else:
            return False
        self._buckets[at][entry.key] = entry
        self._hashes[at] ^= digest_of(entry)
        self.version += 1
        return True

    @property
    def hashes(self) -> bytes:
        """The hashes of all buckets, joined; empty for an empty table."""
        return b"".join(each.to_bytes(TOKEN_HASH_BYTES) for each in self._hashes) if self._count else b""

    @property
    def hash(self) -> bytes:
        return sha256(self.hashes).digest()[:TOKEN_HASH_BYTES]

    def differing(self, hashes: bytes) -> list[Entry]:
        """Return the entries that a table with these `hashes` may lack."""
        ours, size = self.hashes, TOKEN_HASH_BYTES
        return [
            entry
            for at, bucket in enumerate(self._buckets)
            if ours[at * size : (at + 1) * size] != hashes[at * size : (at + 1) * size]
            for entry in bucket.values()
        ]
