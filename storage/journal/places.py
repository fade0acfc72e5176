"""The order of arrival, which rows that are keyed by time stamp would lose at a restart.

An ntfy client resumes after a message, and must get all that arrived later, however old. So each record has a
place, and places ascend as records arrive: a Lamport clock over the time stamps. A record that is newer than
all before it has the place of its time stamp, and nothing is saved for it. Nor is anything saved for an id
without a slash, which belongs to no topic. A saved place is never before that of the time stamp.
"""

from bisect import bisect_right
from collections.abc import Iterable
from operator import itemgetter

from validator import Record

# The low bits count the records that arrive while the newest time stamp stays the same.
_COUNT_BITS = 20

# The year 2109. It keeps places within SQLite's 63 bits.
_TIME_MS_MAX = 2**42

_PLACE = itemgetter(0)


def place_of(time_stamp: int) -> int:
    return min(time_stamp, _TIME_MS_MAX) << _COUNT_BITS


def assign(records: Iterable[Record], last: int) -> tuple[list[tuple[Record, int]], int]:
    """Place records after the place `last`. Return the places that must be saved, and the new last one."""
    saved: list[tuple[Record, int]] = []
    for record in records:
        if record.time_stamp > last >> _COUNT_BITS:
            last = max(place_of(record.time_stamp), last + 1)
        elif "/" in record.id:
            last += 1
            saved.append((record, last))
    return saved, last


class ArrivalOrder:
    """Turns batches in the order of time stamps into the order of arrival, by holding late records back."""

    def __init__(self) -> None:
        self._held: list[tuple[int, Record]] = []

    def take(self, records: list[Record], places: list[int | None]) -> list[Record]:
        """Return the records that no later batch can precede. `places` has None where none was saved."""
        if not (self._held or any(places)):
            return records
        held = self._held
        held += [(place or place_of(r.time_stamp), r) for r, place in zip(records, places, strict=True)]
        held.sort(key=_PLACE)
        count = bisect_right(held, place_of(records[-1].time_stamp), key=_PLACE)
        self._held = held[count:]
        return [record for _, record in held[:count]]

    def rest(self) -> list[Record]:
        return [record for _, record in self._held]
