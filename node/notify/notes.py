"""The hidden records by which nodes share the work for a rule: JSON under `NOTIFY_PREFIX` and its key."""

from hashlib import sha256
from typing import Final

import msgspec
from msgspec import Struct

from cluster.registry.machines import TimeMs
from node.plans.plan import Draft
from validator import Record
from validator.series import NOTIFY_PREFIX

# A receipt has so many bytes of each digest, and at most so many digests.
KEY_BYTES: Final = 12
RECEIPT_KEYS_MAX: Final = 2_000


class Ticket(Struct, frozen=True, omit_defaults=True, tag="ticket"):
    """A node's place in line. A copy differs only in `issued`.

    Attributes:
        is_full: its store may lack records, so it comes last.
        error, failed_at: its last failure.
        failing_since: the first failure of any node since the last success.
        retry_at: until when the service wants no request.
        test: the `Ask` that this failure answers.
    """

    node: str
    name: str
    taken: TimeMs
    issued: TimeMs
    is_full: bool = False
    error: str = ""
    failed_at: TimeMs = 0
    failing_since: TimeMs = 0
    retry_at: TimeMs = 0
    test: str = ""


class Receipt(Struct, frozen=True, omit_defaults=True, tag="receipt"):
    """A success.

    Attributes:
        keys: the beginnings of the digests that were sent, joined.
        alarms: the id, the name and `planned` of each alarm among them, in case it proves false.
        lane, heat: see `flood`.
    """

    node: str
    at: TimeMs
    keys: bytes = b""
    alarms: tuple[tuple[str, str, TimeMs], ...] = ()
    lane: str = ""
    heat: float = 0.0
    test: str = ""


class Ask(Struct, frozen=True, tag="ask"):
    """Has each of these nodes send a test."""

    id: str
    nodes: tuple[str, ...]


Note = Ticket | Receipt | Ask

_decode = msgspec.json.Decoder(Note).decode


def prefix_of(key: str) -> str:
    return f"{NOTIFY_PREFIX}{key}/"


def draft_of(key: str, note: Note, time_stamp: int) -> Draft:
    text = msgspec.json.encode(note)
    return Draft(prefix_of(key) + sha256(text).hexdigest()[:24], text.decode(), "", time_stamp)


def read_note(record: Record) -> Note | None:
    try:
        note: Note = _decode(record.raw)
    except (ValueError, RecursionError):
        return None
    return note
