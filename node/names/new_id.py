"""Ids for records that are posted without one."""

import secrets
from collections.abc import Callable, Iterator
from itertools import product
from typing import Final

from validator.series import value_id

_BASE32 = "0123456789abcdefghjkmnpqrstvwxyz"  # Crockford's base 32 has no i, l, o and u

# In a message id they follow the time, and tell apart the messages of one millisecond.
ENTROPY_BITS: Final = 29

# 42 bits of milliseconds are enough until the year 2109.
_TIME_MASK: Final = (1 << 42) - 1
BASE62: Final = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"


def new_id(wall_ms: int) -> str:
    """Return a ULID: 48 bits of time and 80 random bits."""
    number = (wall_ms & (2**48 - 1)) << 80 | secrets.randbits(80)
    return "".join(_BASE32[number >> shift & 31] for shift in range(125, -1, -5))


def new_ids(wall_ms: Callable[[], int]) -> Iterator[str]:
    """Yield ULIDs that sort in the order in which they were made, even within one millisecond."""
    while True:
        begun_ms = wall_ms()
        head = new_id(begun_ms)[:-3]
        for tail in product(_BASE32, repeat=3):
            yield head + "".join(tail)
            if wall_ms() != begun_ms:
                break


def is_ulid(id: str) -> bool:
    """Return whether `new_id` could have made this id."""
    return len(id) == 26 and not id.strip(_BASE32)


def make_id(time_ms: int, entropy: int) -> str:
    """Return an ntfy message id. Ids sort by `time_ms`. Of `entropy`, the low bits are used."""
    number = (time_ms & _TIME_MASK) << ENTROPY_BITS | entropy & ((1 << ENTROPY_BITS) - 1)
    digits = ""
    for _ in range(12):
        number, value = divmod(number, 62)
        digits = BASE62[value] + digits
    return digits


def has_entropy(id: str, entropy: int) -> bool:
    """Return whether `id` ends with a result of `make_id` for this entropy."""
    number = 0
    for digit in id[-12:]:
        number = number * 62 + BASE62.find(digit)
    return id.endswith(make_id(number >> ENTROPY_BITS, entropy))


def new_value_id(name: str, time_ms: int) -> tuple[str, str]:
    """Return a new id and the attribute `series` for a value of `name`."""
    return value_id(name, make_id(time_ms, secrets.randbits(ENTROPY_BITS)))
