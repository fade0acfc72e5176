"""Keep the floors that lay ahead of the clock at the start, in case the clock was behind.

The store has deleted them, because a floor from a clock that was ahead would erase later values. But a board
may also boot behind, and get the time a moment later. A floor returns if, by the clock as it is set then, it
did not lie ahead at the start. So one whose time merely comes never returns.
"""

from collections.abc import Iterable
from typing import Final

from node.admission import is_hidden
from validator import FUTURE_MS_MAX, Record
from validator.floors import floor_of, subject_of
from validator.series import name_of

KEEP_S: Final = 600.0


class FloorsAhead:
    """The tombstones of such floors. Times in seconds are monotonic, and include suspends."""

    def __init__(self, tombstones: Iterable[Record], started_s: float) -> None:
        self._started_s = started_s
        self._kept: dict[str, list[tuple[int, Record]]] = {}  # by subject, each with its floor's time
        for tombstone in tombstones:
            if floor := floor_of(tombstone):
                self._kept.setdefault(floor.subject, []).append((floor.time_ms, tombstone))

    def __bool__(self) -> bool:
        return bool(self._kept)

    def note_post(self, record: Record) -> None:
        """Give up the floors that would end a record which this node has acknowledged since the start."""
        if record.raw and not is_hidden(record) and (kept := self._kept.get(subject_of(name_of(record)))):
            kept[:] = [(time_ms, tombstone) for time_ms, tombstone in kept if time_ms < record.time_stamp]

    def take_due(self, now_s: float, wall_ms: int) -> list[Record]:
        """Return, only once, the floors that the present clock allows."""
        age_s = now_s - self._started_s
        if age_s > KEEP_S:
            self._kept.clear()
        latest_ms = wall_ms - age_s * 1000 + FUTURE_MS_MAX
        due = []
        for kept in self._kept.values():
            due += [tombstone for time_ms, tombstone in kept if time_ms <= latest_ms]
            kept[:] = [(time_ms, tombstone) for time_ms, tombstone in kept if time_ms > latest_ms]
        return due
