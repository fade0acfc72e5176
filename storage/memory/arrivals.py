"""Keep a node's records in the order in which they arrived, so that readers can ask for the new ones.

Each record gets a number when it arrives. A reader remembers the last number that it has seen, and continues
from there.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping

from validator import Record

SEGMENT_RECORDS_MAX = 170
"""The log of arrived records is split into small dicts. This is the largest number of records in one dict."""
# A Python dict with 256 slots takes exactly this many entries before it doubles its size, so a record needs
# the least memory.


# Python's garbage collector does not look into these dicts, which keeps its pauses short. When records are
# removed, two neighbouring dicts are merged if they fit into one, so little memory is wasted.
class ArrivalLog:
    """Hold records, and find them by their numbers. Each record gets a number when it arrives.

    Args:
        segment_records_max: the records are split over several dicts. This is the maximum size of each dict.
    """

    def __init__(self, segment_records_max: int = SEGMENT_RECORDS_MAX) -> None:
        self._segment_records_max = segment_records_max
        self._segments: list[dict[int, Record]] = []
        self._firsts: list[int] = []  # no number in segment i is smaller than _firsts[i]

    def extend(self, records: Mapping[int, Record]) -> None:
        """Add new records. The keys of `records` are the numbers that the records got when they arrived, in
        ascending order."""
        segment = self._segments[-1] if self._segments else None
        if segment is not None and len(segment) + len(records) <= self._segment_records_max:
            segment.update(records)  # the usual case, and faster than the loop
            return
        for seq, record in records.items():
            if segment is None or len(segment) >= self._segment_records_max:
                segment = dict[int, Record]()
                self._segments.append(segment)
                self._firsts.append(seq)
            segment[seq] = record

    def get(self, seq: int) -> Record | None:
        """Return the record with this number, or None if there is none."""
        return self._segments[bisect_right(self._firsts, seq) - 1].get(seq) if self._segments else None

    def remove(self, seq: int) -> None:
        """Remove the record with this number. Raises KeyError if there is none."""
        i = bisect_right(self._firsts, seq) - 1
        segment = self._segments[i]
        del segment[seq]
        if not segment:
            del self._segments[i], self._firsts[i]
            return
        for left in (i, i - 1):
            if left < 0 or left + 1 >= len(self._segments):
                continue
            if len(self._segments[left]) + len(self._segments[left + 1]) <= self._segment_records_max:
                self._segments[left] = self._segments[left] | self._segments[left + 1]
                del self._segments[left + 1], self._firsts[left + 1]
                return

    def after(self, seq: int) -> Iterator[tuple[int, Record]]:
        """Yield all records that arrived after the record with the number `seq`, as pairs (number, record).
        Meanwhile, no record may be added or removed."""
        i = max(bisect_right(self._firsts, seq) - 1, 0)
        while i < len(self._segments):
            for entry in self._segments[i].items():
                if entry[0] > seq:
                    yield entry
            i += 1

    def before(self, seq: int) -> Iterator[tuple[int, Record]]:
        """Yield (number, record) for each record that arrived before record number `seq`, newest first.

        Do not add or remove records during the iteration.
        """
        for i in reversed(range(bisect_left(self._firsts, seq))):
            for entry in reversed(self._segments[i].items()):
                if entry[0] < seq:
                    yield entry
