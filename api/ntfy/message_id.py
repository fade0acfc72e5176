"""The ids of messages. Clients of ntfy expect twelve letters and digits, and continue after the last id that
they have seen, on any node.

So an id contains the time of its record, and every node calculates the same id for the same record.
"""

import re
from typing import Final

CHANCE_BITS: Final = 29
"""The number of random bits that follow the time in a message id. They tell apart messages from the same
millisecond."""

# 42 bits of milliseconds are enough until the year 2109.
_TIME_MASK: Final = (1 << 42) - 1
_DIGITS: Final = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
_VALUES: Final = {digit: value for value, digit in enumerate(_DIGITS)}
_ID: Final = re.compile(r"[0-9A-Za-z]{12}")

# The node chooses the id a moment before the time stamp. If it stores many records at once, their time stamps
# run ahead of its clock by up to a second.
CHOSEN_MS_MAX: Final = 2_000
"""The largest difference, in milliseconds, between a record's time stamp and the time in its ntfy message id.

If the record's id ends with a message id that differs more, the node calculates another message id.
"""


def make_id(time_ms: int, chance: int) -> str:
    """Make an ntfy message id from Unix milliseconds and the low 29 bits of `chance`. Ids sort by time."""
    number = (time_ms & _TIME_MASK) << CHANCE_BITS | chance & ((1 << CHANCE_BITS) - 1)
    digits = ""
    for _ in range(12):
        number, value = divmod(number, 62)
        digits = _DIGITS[value] + digits
    return digits


def is_id(text: str) -> bool:
    """Return whether a text has the form of an ntfy message id."""
    return _ID.fullmatch(text) is not None


def time_of(id: str) -> int:
    """Return the time that is encoded in an ntfy message id, in Unix milliseconds."""
    number = 0
    for digit in id:
        number = number * 62 + _VALUES[digit]
    return number >> CHANCE_BITS


def id_of(record_id: str, time_stamp: int, digest: str) -> str:
    """Return the id under which clients of ntfy see a record.

    If a client of ntfy has posted the record, this is the last part of the record's id. So people can find
    the record. Otherwise, it is made from the time stamp and the digest.
    """
    last = record_id.rpartition("/")[2]
    if is_id(last) and abs(time_of(last) - time_stamp) <= CHOSEN_MS_MAX:
        return last
    return make_id(time_stamp, int(digest[:8], 16))
