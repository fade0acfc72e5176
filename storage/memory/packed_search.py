"""Search items of equal width that are packed into byte arrays, without making an object of each."""

from collections.abc import Sequence

# Each looks for one start in an array of up to 2 KB. Together they take a few milliseconds.
SEARCHES_MAX = 1024


class PackedSearch:
    """One reader's search for the items that begin with one of `starts`. Without any, all items match.

    The first byte of each item and of each start has its top bit set, and no other byte does. So a match
    never straddles two items.

    After `SEARCHES_MAX` searches, all items match too. That fills the reader's slice, which it filters
    anyway, so a search without results does not block the event loop. The next slice has a new search.
    """

    def __init__(self, starts: set[bytes], width: int) -> None:
        self._starts = starts
        self._width = width
        self._searches = 0

    def find(self, packed: bytearray, within: range) -> Sequence[int]:
        """Return the ascending indexes of the items that match."""
        if not self._starts or self._searches >= SEARCHES_MAX:
            return within
        self._searches += len(self._starts)
        found = set[int]()
        width, end = self._width, within.stop * self._width
        for start in self._starts:
            at = packed.find(start, within.start * width, end)
            while at >= 0:
                found.add(at // width)
                at = packed.find(start, at + width, end)
        return sorted(found)
