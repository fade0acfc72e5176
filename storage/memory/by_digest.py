"""Records by digest, in little memory.

The dicts are keyed by a 60-bit hash of the digest (32 bytes, against 80 for the digest itself). Collisions
are resolved by linear probing, so `get` compares the full digest.
"""

from collections.abc import Callable

from validator import Record

# One dict of 10^6 entries stalls the node for 0.1 to 0.2 s when it grows; a shard takes under 1 ms. At 10^6
# records a shard has 2,600 entries, which just fit 4,096 slots, or 8,192 under churn. That is 28 or 56 bytes
# per record by digest, and 20 or 40 by id (measured).
SHARDS = 384

# Ints of up to 60 bits take 32 bytes.
_NUMBER_MASK = 2**60 - 1


class DigestTable:
    def __init__(self, hash_of: Callable[[bytes], int] = hash) -> None:
        self._hash_of = hash_of
        # The high bits of a number choose its shard, because each dict itself uses the low bits.
        self._shards: list[dict[int, Record]] = [{} for _ in range(SHARDS)]

    def get(self, digest: bytes) -> Record | None:
        shards, number = self._shards, self._hash_of(digest) & _NUMBER_MASK
        while (record := shards[(number >> 24) % SHARDS].get(number)) is not None:
            if record.key.endswith(digest):
                return record
            number += 1
        return None

    def add(self, *records: Record) -> None:
        """Add records, none of which may be present."""
        shards, hash_of = self._shards, self._hash_of
        for record in records:
            number = hash_of(record.key[8:]) & _NUMBER_MASK
            while shards[(number >> 24) % SHARDS].setdefault(number, record) is not record:
                number += 1

    def remove(self, *records: Record) -> None:
        """Remove records, all of which must be present."""
        shards, hash_of = self._shards, self._hash_of
        for record in records:
            number = hash_of(record.key[8:]) & _NUMBER_MASK
            while (shard := shards[(number >> 24) % SHARDS])[number].key != record.key:
                number += 1
            del shard[number]
            # Reinsert the rest of the probe run, or `get` would stop at the gap.
            number += 1
            while (follower := shards[(number >> 24) % SHARDS].pop(number, None)) is not None:
                self.add(follower)
                number += 1
