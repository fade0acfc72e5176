"""Add up the SHA-256 digests of records as if they were numbers. Two nodes compare such sums to find out
whether they hold the same records."""

from collections.abc import Sequence
from itertools import repeat
from operator import itemgetter

TIME_BYTES = 8
"""The length of the time stamp at the beginning of a record's sort key, in bytes. The rest of the key is the
digest of the record."""

SUM_MASK = 2**256 - 1
"""The largest number of 256 bits. With it, a sum of digests is cut to its lowest 256 bits."""
# Negentropy Protocol V1 requires this.

_digest_of = itemgetter(slice(TIME_BYTES, None))


def digest_int(key: bytes) -> int:
    """Return a record's hash as an integer. `key` is the record's time stamp followed by that hash."""
    return int.from_bytes(key[TIME_BYTES:], "little")


def sum_digests(keys: Sequence[bytes]) -> int:
    """Return the sum of the digests of some records. Each record is given by its sort key (time stamp +
    digest)."""
    # Nested maps need 0.07 µs per key; calling `digest_int` for each needs 0.15 µs (measured). The type
    # checkers cannot tell which overload of `from_bytes` a map calls.
    # The sum can have more than 256 bits. The caller cuts it with `SUM_MASK`.
    return sum(map(int.from_bytes, map(_digest_of, keys), repeat("little")))  # type: ignore[arg-type]
