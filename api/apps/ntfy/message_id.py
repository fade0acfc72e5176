"""ntfy message ids: twelve base-62 digits.

A client that reconnects, possibly to another node, asks for the messages after the last id that it saw. So an
id encodes the time of its record, and is the same on every node.
"""

import re
from hashlib import sha256
from typing import Final

from node.names.new_id import BASE62, ENTROPY_BITS, make_id

__all__ = ["ENTROPY_BITS", "id_of", "is_id", "make_id", "time_of", "tombstone_id"]

_VALUES: Final = {digit: value for value, digit in enumerate(BASE62)}
_ID: Final = re.compile(r"[0-9A-Za-z]{12}")

# A message id at the end of a record's id is used only if its time is this close to the time stamp. The id is
# chosen just before the stamp, and in a burst stamps run up to a second ahead of the clock.
CHOSEN_MS_MAX: Final = 2_000


def is_id(text: str) -> bool:
    return _ID.fullmatch(text) is not None


def time_of(id: str) -> int:
    """Return the time in an id, in Unix milliseconds."""
    number = 0
    for digit in id:
        number = number * 62 + _VALUES[digit]
    return number >> ENTROPY_BITS


def id_of(record_id: str, time_stamp: int, digest: str) -> str:
    """Return the message id of a record.

    A record posted through ntfy has the id `TOPIC/MESSAGE_ID`, so users can find it by its message id. For
    others, the message id is derived from time stamp and digest.
    """
    last = record_id.rpartition("/")[2]
    if is_id(last) and abs(time_of(last) - time_stamp) <= CHOSEN_MS_MAX:
        return last
    return make_id(time_stamp, int(digest[:8], 16))


def tombstone_id(record_id: str, time_stamp: int) -> str:
    """Return the id of the `message_delete` for a record retracted at `time_stamp`."""
    return make_id(time_stamp, int.from_bytes(sha256(record_id.encode()).digest()[:4], "big"))
