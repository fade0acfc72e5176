"""Sequence numbers by topic, which is the part of an id before its first slash.

A table with an entry for each topic would take 190 bytes per record if each id had a topic of its own. So
topics share buckets, and each number carries 8 more bits of its topic's hash: 9 bytes per record. A search
for that byte runs in C, so a small topic stays fast in the bucket of a huge one.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator

# With the tag, a topic is mistaken for one in 262,144 others: 4 extra records in a store of 10^6.
BUCKETS = 1024

# Bounds the memory that a removal moves.
SEGMENT_NUMBERS_MAX = 1024


class SeqList:
    """Ascending sequence numbers, each with a tag from 0 to 255. It must not change during an iteration."""

    __slots__ = ("_firsts", "_segments")

    def __init__(self) -> None:
        self._segments: list[tuple[array[int], bytearray]] = []
        self._firsts: list[int] = []  # no number in segment i is smaller than _firsts[i]

    def append(self, seq: int, tag: int = 0) -> None:
        if self._segments:
            seqs, tags = self._segments[-1]
            if len(tags) < SEGMENT_NUMBERS_MAX:
                seqs.append(seq)
                tags.append(tag)
                return
        self._segments.append((array("q", (seq,)), bytearray((tag,))))
        self._firsts.append(seq)

    def remove(self, seq: int) -> None:
        """`seq` must be present."""
        i = bisect_right(self._firsts, seq) - 1
        seqs, tags = self._segments[i]
        at = bisect_left(seqs, seq)
        del seqs[at], tags[at]
        if not tags:
            del self._segments[i], self._firsts[i]
        elif not len(tags) % 16:  # an array keeps its memory while it shrinks by single items
            self._segments[i] = seqs[:], tags[:]

    def after(self, seq: int, tag: int = 0) -> Iterator[int]:
        for i in range(max(bisect_right(self._firsts, seq) - 1, 0), len(self._segments)):
            seqs, tags = self._segments[i]
            at = bisect_right(seqs, seq) - 1 if seqs[0] <= seq else -1
            while (at := tags.find(tag, at + 1)) >= 0:
                yield seqs[at]

    def before(self, seq: int, tag: int = 0) -> Iterator[int]:
        """Highest first."""
        for i in reversed(range(bisect_left(self._firsts, seq))):
            seqs, tags = self._segments[i]
            at = bisect_left(seqs, seq) if seqs[-1] >= seq else len(seqs)
            while (at := tags.rfind(tag, 0, at)) >= 0:
                yield seqs[at]


class TopicIndex:
    """Every id and prefix passed in must contain a slash."""

    def __init__(self) -> None:
        self._buckets: dict[int, SeqList] = {}

    def add(self, id: str, seq: int) -> None:
        code = hash(id.partition("/")[0])  # as `_place` does, but faster
        try:
            self._buckets[code % BUCKETS].append(seq, code >> 24 & 255)
        except KeyError:
            self._buckets[code % BUCKETS] = SeqList()
            self.add(id, seq)

    def remove(self, id: str, seq: int) -> None:
        self._buckets[_place(id)[0]].remove(seq)

    def lists(self, prefixes: tuple[str, ...]) -> list[tuple[SeqList, int]]:
        """Return disjoint (list, tag) pairs that cover all ids with these prefixes."""
        places = set(map(_place, prefixes))
        return [(self._buckets[bucket], tag) for bucket, tag in places if bucket in self._buckets]


def _place(id: str) -> tuple[int, int]:
    code = hash(id.partition("/")[0])
    return code % BUCKETS, code >> 24 & 255
