"""Find records by their digest (the SHA-256 of the whole record), with little memory."""

from collections.abc import Callable

from validator import Record

SHARDS = 384
"""The number of small dicts over which records are spread. One large dict would stop the node while it
grows."""
# With a million entries, that takes 0.1 to 0.2 s. A small dict grows in less than a millisecond. With 10^6
# records each dict has 2,600 entries, which just fit into 4,096 slots. When old records leave while new ones
# come, a dict needs 8,192 slots. So each record takes 28 or 56 bytes in the dicts that find it by digest, and
# 20 or 40 bytes in those that find it by id (measured).

_NUMBER_MASK = 2**60 - 1
"""A bit mask that keeps the integer keys of the table so small that each takes only 32 bytes in Python."""


# The keys of the dicts are not the digests, because each would take 80 bytes of memory. They are hashes of
# the digests: numbers of 60 bits, which take 32 bytes. If two digests have the same hash, the second record
# gets the next free number. That is why `get` also compares the digests.
class DigestTable:
    """Find records by their digest (the SHA-256 of the whole record).

    Args:
        hash_of: turns a digest into an integer.
    """

    def __init__(self, hash_of: Callable[[bytes], int] = hash) -> None:
        self._hash_of = hash_of
        self._shards: list[dict[int, Record]] = [{} for _ in range(SHARDS)]

    def get(self, digest: bytes) -> Record | None:
        """Return the record with this digest (32 bytes), or None if it is not in the table."""
        shards, number = self._shards, self._hash_of(digest) & _NUMBER_MASK
        while (record := shards[(number >> 24) % SHARDS].get(number)) is not None:
            if record.key.endswith(digest):
                return record
            number += 1
        return None

    def add(self, *records: Record) -> None:
        """Add records, so that `get` finds them by their digest. None of them may be in the table yet."""
        shards, hash_of = self._shards, self._hash_of
        for record in records:
            number = hash_of(record.key[8:]) & _NUMBER_MASK
            while shards[(number >> 24) % SHARDS].setdefault(number, record) is not record:
                number += 1

    def remove(self, record: Record) -> None:
        """Remove a record, so that `get` no longer finds it. The caller must ensure that it is in the
        table."""
        number = self._hash_of(record.key[8:]) & _NUMBER_MASK
        while self._shard(number)[number].key != record.key:
            number += 1
        del self._shard(number)[number]
        # A record under one of the next numbers may be there only because this number was occupied. Add it
        # again, so that `get` still finds it.
        while (follower := self._shard(number + 1).pop(number + 1, None)) is not None:
            self.add(follower)
            number += 1

    def _shard(self, number: int) -> dict[int, Record]:
        """Return the small dict in which a record belongs. `number` is the integer made from its digest."""
        # By the high bits, because each dict itself uses the low bits.
        return self._shards[(number >> 24) % SHARDS]
