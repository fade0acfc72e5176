"""A sorted set of names, for listings by prefix."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator


class SortedNames:
    def __init__(self, names: Iterable[str] = ()) -> None:
        self._names = sorted(names)

    def __len__(self) -> int:
        return len(self._names)

    def __contains__(self, name: str) -> bool:
        at = bisect_left(self._names, name)
        return at < len(self._names) and self._names[at] == name

    def add(self, name: str) -> None:
        if name not in self:
            self._names.insert(bisect_left(self._names, name), name)

    def discard(self, name: str) -> None:
        if name in self:
            del self._names[bisect_left(self._names, name)]

    def under(self, prefix: str, after: str = "") -> Iterator[str]:
        """Yield the names that begin with `prefix` and sort after `after`, in order."""
        names = self._names
        start = max(bisect_left(names, prefix), bisect_right(names, after))
        end = bisect_right(names, prefix, key=lambda name: name[: len(prefix)])
        return map(names.__getitem__, range(start, end))
