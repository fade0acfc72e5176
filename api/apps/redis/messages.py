"""Convert between the messages of Redis and records, and tell which records are too old to be messages."""

from binascii import a2b_base64, b2a_base64
from typing import Final

from api.errors import Problem
from cluster.protocol.engine_io import Now
from node.admission import PostedRecord
from validator import FUTURE_MS_MAX, RAW_BYTES_MAX, Record
from validator.attributes import REDIS_BINARY
from validator.series import is_notice, is_planned

# Base64 makes four characters of three bytes.
BINARY_BYTES_MAX: Final = RAW_BYTES_MAX // 4 * 3

# It begins with the end of the previous line, because a value such as a title can contain the same text.
_BINARY_LINE = f"\ntype: {REDIS_BINARY}\n"


def posted_of(channel: bytes, id: str, payload: bytes, ttl_s: int | None) -> PostedRecord | Problem:
    """Return the record for a `PUBLISH`, or why there is none. `id` is the part after the channel."""
    if not payload:
        return Problem("empty-field", "Dayfly carries no empty message; send at least one character")
    try:
        id = f"{channel.decode()}/{id}"
    except UnicodeDecodeError:
        return Problem("bad-request", "the name of a channel must be UTF-8")
    try:
        return PostedRecord(payload.decode(), id, ttl=ttl_s)
    except UnicodeDecodeError:
        pass
    if len(payload) > BINARY_BYTES_MAX:
        most = f"at most {BINARY_BYTES_MAX} are allowed"
        return Problem("too-large", f"the binary message has {len(payload)} bytes; {most}")
    raw = b2a_base64(payload, newline=False).decode()
    return PostedRecord(raw, id, attributes={"type": REDIS_BINARY}, ttl=ttl_s)


def payload_of(record: Record) -> bytes | str:
    """Return what a subscriber gets: the bytes that were published, or else the record's text."""
    is_binary = _BINARY_LINE in f"\n{record.label}"
    try:
        return a2b_base64(record.raw, strict_mode=True) if is_binary else record.raw
    except ValueError:  # A client of HTTP can give any text this type.
        return record.raw


def replay_before_ms(started: Now, now: Now) -> int:
    """Return the time stamp before which a node that has started empty takes records for a replay.

    Such a node copies the whole day from its peers, perhaps long after it was ready, and a subscriber cannot
    tell old messages from new ones. The margin covers a peer whose clock is behind.

    If the clock was set back since the start, the start moves back with it, or new messages would be lost.
    It never moves forward, because a step forward looks the same as a sleep of the machine.
    """
    by_present_clock_ms = now.wall_ms - round((now.s - started.s) * 1000)
    return min(started.wall_ms, by_present_clock_ms) - FUTURE_MS_MAX


def is_replay(record: Record, before_ms: int) -> bool:
    """Return whether subscribers probably had this record before the node started.

    Planned messages and notices never count. They are stamped with their due time, so one that fell due
    during an outage is old and yet new to everybody.
    """
    return record.time_stamp < before_ms and not (is_planned(record) or is_notice(record))
