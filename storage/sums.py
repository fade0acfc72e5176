"""Sums of digests for Negentropy fingerprints. A key is `TIME_BYTES` of time, then the digest."""

from collections.abc import Sequence
from itertools import repeat
from operator import itemgetter

TIME_BYTES = 8

# Negentropy Protocol V1 sums modulo 2^256.
SUM_MASK = 2**256 - 1

_digest_of = itemgetter(slice(TIME_BYTES, None))


def digest_int(key: bytes) -> int:
    return int.from_bytes(key[TIME_BYTES:], "little")


def sum_digests(keys: Sequence[bytes]) -> int:
    """Return the sum of the keys' digests. The result is not reduced by `SUM_MASK`."""
    # Nested maps need 0.07 µs per key; calling `digest_int` for each needs 0.15 µs (measured). The type
    # checkers cannot tell which overload of `from_bytes` a map calls.
    return sum(map(int.from_bytes, map(_digest_of, keys), repeat("little")))  # type: ignore[arg-type]
