"""The files that one target is owed, and which of them to try next. No I/O and no clock.

The versions of a name form a line, of which only the oldest is tried. Each line has its own backoff, so a
file that the target always refuses delays no other name.
"""

import heapq
import math
from bisect import insort
from dataclasses import dataclass
from itertools import count

from node.apps.files.files import File
from node.delivery.failure import retry_pause_s
from validator.series import name_of, rank_of


@dataclass(slots=True)
class _Line:
    files: list[File]
    failures: int = 0  # of the first file
    turn: int = 0  # names its only valid entry in the heap


class Backlog:
    """Times are seconds on a monotonic clock.

    Attributes:
        files: by the key of the record.
        names: those of `files`; a live view.
        failing: for each name whose first file has failed, since when. That is infinite for a file from
            before a restart, until it is tried.
    """

    def __init__(self) -> None:
        self.files: dict[bytes, File] = {}
        self.failing: dict[str, float] = {}
        self._lines: dict[str, _Line] = {}
        self.names = self._lines.keys()
        self._heap: list[tuple[float, int, str]] = []
        self._turns = count(1)

    def add(self, file: File, now_s: float) -> None:
        """Owe a file. If it is owed already, its name is tried now."""
        name = name_of(file.record)
        is_due = name not in self._lines or file.record.key in self.files
        line = self._lines.setdefault(name, _Line([]))
        if file.record.key not in self.files:
            self.files[file.record.key] = file
            insort(line.files, file, key=lambda each: rank_of(each.record))
        if is_due:
            self._schedule(name, now_s)

    def restore(self, file: File, now_s: float) -> None:
        self.add(file, now_s)
        self.failing.setdefault(name_of(file.record), math.inf)

    def end_pauses(self, now_s: float) -> None:
        """Make the names that have failed due now, behind those that were never tried."""
        for name in self.failing.keys() & self.names:
            self._schedule(name, now_s)

    def has_older(self, file: File) -> bool:
        """Return whether an earlier version of this file is owed."""
        line = self._lines.get(name_of(file.record))
        return line is not None and rank_of(line.files[0].record) < rank_of(file.record)

    def first(self, file: File) -> File:
        """Return the oldest owed version of an owed file."""
        return self._lines[name_of(file.record)].files[0]

    def holds_back(self, file: File) -> bool:
        """Return whether later versions wait for this file."""
        line = self._lines.get(name_of(file.record))
        return line is not None and len(line.files) > 1 and line.files[0].record.key == file.record.key

    def next(self) -> tuple[float, File | None]:
        """Return the file to try next, and when. It stays the next until `failed` or `remove`."""
        while self._heap:
            due_s, turn, name = self._heap[0]
            if (line := self._lines.get(name)) and line.turn == turn:
                return due_s, line.files[0]
            heapq.heappop(self._heap)
        return math.inf, None

    def failed(self, file: File, now_s: float) -> None:
        name = name_of(file.record)
        if file.record.key in self.files:
            self._lines[name].failures += 1
            self.failing[name] = min(self.failing.get(name, now_s), now_s)
            self._schedule(name, now_s + retry_pause_s(self._lines[name].failures))

    def skip(self, file: File, now_s: float) -> None:
        """Give up a failed file that `holds_back` others. Its name still counts as failing."""
        name = name_of(file.record)
        since_s = min(self.failing.get(name, now_s), now_s)
        self.remove(file, now_s)
        self.failing[name] = since_s

    def remove(self, file: File, now_s: float) -> None:
        """Owe a file no longer, because it was sent or is gone."""
        owed = self.files.pop(file.record.key, None)
        if owed is None:
            return
        name = name_of(file.record)
        line = self._lines[name]
        was_first = line.files[0] is owed
        line.files.remove(owed)
        if was_first:
            line.failures = 0
            self.failing.pop(name, None)
            self._schedule(name, now_s)
        if not line.files:
            del self._lines[name]

    def _schedule(self, name: str, due_s: float) -> None:
        turn = self._lines[name].turn = next(self._turns)
        heapq.heappush(self._heap, (due_s, turn, name))
