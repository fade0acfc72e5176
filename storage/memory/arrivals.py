"""Records by sequence number, for feeds that read on from a cursor.

The log is a list of small dicts. The garbage collector does not track them, which keeps its pauses short.
Neighbours merge when they fit into one, so removals waste little memory. Each has an upper
bound of its time stamps, so that a reader of recent records can skip it.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterator, Mapping
from operator import attrgetter

from storage.memory.young import Summary, YoungSum, summarise
from storage.sums import TIME_BYTES
from validator import Record

# The most entries that a dict of 256 slots takes before it doubles.
SEGMENT_RECORDS_MAX = 170

_KEY = attrgetter("key")
_CUT_MS = attrgetter("cut_ms")


def newest_ms(records: Collection[Record]) -> int:
    """Return the latest time stamp of one or more records."""
    if any(map(_CUT_MS, records)):
        return max(record.time_stamp for record in records)
    # Without short TTLs, keys sort by time stamp, and they compare faster.
    return int.from_bytes(max(map(_KEY, records))[:TIME_BYTES], "big")


class ArrivalLog:
    def __init__(self, segment_records_max: int = SEGMENT_RECORDS_MAX) -> None:
        self._segment_records_max = segment_records_max
        self._segments: list[dict[int, Record]] = []
        self._firsts: list[int] = []  # no number in segment i is smaller than _firsts[i]
        # Upper bounds of the time stamps in segment i, and in segments 0 to i. The last segment has neither,
        # so that an insertion need not update them.
        self._newest_ms: list[int] = []
        self._peak_ms: list[int] = []
        # Of the same segments. Each is made when it is first needed, and dropped when its segment changes.
        self._summaries: list[Summary | None] = []

    def extend(self, records: Mapping[int, Record]) -> None:
        """Append records, whose sequence numbers must ascend."""
        segment = self._segments[-1] if self._segments else None
        if segment is not None and len(segment) + len(records) <= self._segment_records_max:
            segment.update(records)  # the usual case, and faster than the loop
            return
        for seq, record in records.items():
            if segment is None or len(segment) >= self._segment_records_max:
                if segment is not None:
                    self._seal(segment)
                segment = dict[int, Record]()
                self._segments.append(segment)
                self._firsts.append(seq)
            segment[seq] = record

    def get(self, seq: int) -> Record | None:
        return self._segments[bisect_right(self._firsts, seq) - 1].get(seq) if self._segments else None

    def remove(self, seq: int) -> None:
        """Remove a record. Raises KeyError if `seq` is absent."""
        i = bisect_right(self._firsts, seq) - 1
        segment = self._segments[i]
        del segment[seq]
        self._drop_summary(i)
        if not segment:
            self._delete(i)
            return
        for left in (i, i - 1):
            if left < 0 or left + 1 >= len(self._segments):
                continue
            if len(self._segments[left]) + len(self._segments[left + 1]) <= self._segment_records_max:
                self._segments[left] = self._segments[left] | self._segments[left + 1]
                self._drop_summary(left)
                if left + 1 < len(self._newest_ms):
                    self._newest_ms[left] = max(self._newest_ms[left : left + 2])
                    self._peak_ms[left] = self._peak_ms[left + 1]
                self._delete(left + 1)
                return

    def remove_until(self, seq: int) -> None:
        """Remove all records up to and including `seq`."""
        while self._segments and next(reversed(self._segments[0])) <= seq:
            self._delete(0)
        if self._segments:
            self._segments[0] = {n: record for n, record in self._segments[0].items() if n > seq}
            self._drop_summary(0)

    def after(self, seq: int, floor_ms: int = 0) -> Iterator[tuple[int, Record]]:
        """Yield the records after `seq`, and skip segments that are wholly older than `floor_ms`.

        The log must not change meanwhile.
        """
        start = max(bisect_right(self._firsts, seq) - 1, bisect_left(self._peak_ms, floor_ms))
        for i in range(start, len(self._segments)):
            if self._reaches(i, floor_ms):
                for entry in self._segments[i].items():
                    if entry[0] > seq:
                        yield entry

    def before(self, seq: int, floor_ms: int = 0) -> Iterator[tuple[int, Record]]:
        """Yield the records before `seq` like `after`, but newest first."""
        for i in reversed(range(bisect_left(self._peak_ms, floor_ms), bisect_left(self._firsts, seq))):
            if self._reaches(i, floor_ms):
                for entry in reversed(self._segments[i].items()):
                    if entry[0] < seq:
                        yield entry

    def seqs(self, within: range) -> list[int]:
        """Return the sequence numbers in an ascending range."""
        start, stop = within.start, within.stop
        segments = self._segments[
            max(bisect_right(self._firsts, start) - 1, 0) : bisect_left(self._firsts, stop)
        ]
        return [seq for segment in segments for seq in segment if start <= seq < stop]

    def older_until(self, floor_ms: int) -> int:
        """Return a sequence number up to which all records are older than `floor_ms`."""
        return self._firsts[bisect_left(self._peak_ms, floor_ms)] - 1 if self._segments else 0

    def add_young(self, young: YoungSum, count_max: int) -> bool:
        """Add the young records, unless that means to search more than `count_max`. Return whether it did."""
        start = bisect_left(self._peak_ms, young.upper_ms)
        searched = [i for i in range(start, len(self._segments)) if self._reaches(i, young.upper_ms)]
        if sum(len(self._segments[i]) for i in searched) > count_max:
            return False
        for i in searched:
            young.add(self._segments[i].values(), self._summary(i))
        return True

    def _summary(self, i: int) -> Summary | None:
        if i == len(self._summaries):
            return None
        if self._summaries[i] is None:
            self._summaries[i] = summarise(self._segments[i].values())
        return self._summaries[i]

    def _drop_summary(self, i: int) -> None:
        if i < len(self._summaries):
            self._summaries[i] = None

    def _reaches(self, i: int, floor_ms: int) -> bool:
        return i == len(self._newest_ms) or self._newest_ms[i] >= floor_ms

    def _seal(self, segment: dict[int, Record]) -> None:
        self._newest_ms.append(newest_ms(segment.values()))
        self._summaries.append(None)
        self._peak_ms.append(max([self._newest_ms[-1], *self._peak_ms[-1:]]))

    def _delete(self, i: int) -> None:
        del self._segments[i], self._firsts[i]
        if self._newest_ms:
            i = min(i, len(self._newest_ms) - 1)  # the segment that becomes the last one loses its bounds
            del self._newest_ms[i], self._peak_ms[i], self._summaries[i]
