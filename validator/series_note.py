"""The hidden record that says to which series a retracted text belonged.

Phones know a notification by its series, and a tombstone cannot carry one: the protocol forbids a tombstone
with attributes. The note has the tombstone's time stamp, so it expires with it, and every node that writes it
writes the same record.
"""

from hashlib import sha256
from typing import Final, NamedTuple

from validator.record import Record
from validator.series import rank_of

NOTE_PREFIX: Final = ".later/series-v1/"


class SeriesNote(NamedTuple):
    """The time and the series of a retracted text. The note's text is the two, with a space between.

    The time is that of its rank, so a value that replaced a false alarm counts as later than the alarm.
    """

    time_stamp: int
    series: str


def note_id(retracted_id: str) -> str:
    return NOTE_PREFIX + sha256(retracted_id.encode()).hexdigest()[:32]


def note_text(retracted: Record) -> str:
    """Return the text of the note about a retracted record; empty if it is no message of a series."""
    attributes = retracted.attributes
    if "series" not in attributes or "ends" in attributes or "/" not in retracted.id:
        return ""
    return f"{rank_of(retracted)[0]} {attributes['series']}"


def read_note(text: str) -> SeriesNote | None:
    """Parse the text of a note. Return None for any other text.

    A journal can hold a client's record from before the ids of notes were reserved.
    """
    stamp, _, series = text.partition(" ")
    return SeriesNote(int(stamp), series) if series and stamp.isdecimal() and len(stamp) < 20 else None
