"""A timer for each name. To move one later, as each report does, costs the same however many there are."""

from heapq import heappop, heappush
from math import inf


class Timers:
    """One time for each name. A timer that moves later keeps its place in the heap until that comes up."""

    def __init__(self) -> None:
        self._times: dict[str, int] = {}
        self._queued: dict[str, int] = {}  # the earliest time under which each name is in the heap
        self._heap: list[tuple[int, str]] = []

    def __len__(self) -> int:
        return len(self._times)

    def set(self, name: str, at_ms: int) -> None:
        self._times[name] = at_ms
        if at_ms < self._queued.get(name, inf):
            self._queued[name] = at_ms
            heappush(self._heap, (at_ms, name))

    def clear(self, name: str) -> None:
        self._times.pop(name, None)

    def first_ms(self) -> int | None:
        """Return the earliest time, or None if no timer is set."""
        first = self._first()
        return None if first is None else first[0]

    def first_due(self, by_ms: int) -> str | None:
        """Return the name of the earliest timer, if that is due by this time. The timer stays set."""
        first = self._first()
        if first is None:
            return None
        at_ms, name = first
        return name if at_ms <= by_ms else None

    def _first(self) -> tuple[int, str] | None:
        """Return the earliest time and its name. Outdated entries of the heap are dropped or moved here."""
        while self._heap:
            at_ms, name = self._heap[0]
            if self._times.get(name) == at_ms:
                return at_ms, name
            heappop(self._heap)
            if self._queued.get(name) == at_ms:
                del self._queued[name]
                if name in self._times:
                    self.set(name, self._times[name])
        return None
