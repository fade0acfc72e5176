"""Stamp a new member of a series after the newest one, even if that came from a node whose clock is ahead."""

from collections.abc import Callable

from validator import FUTURE_MS_MAX
from validator.series import name_in


class SeriesOrder:
    """Each of `sources` returns the time in the highest rank that it knows for a name, or 0."""

    def __init__(self) -> None:
        self.sources: list[Callable[[str], int]] = []

    def newest_ms(self, name: str) -> int:
        return max((source(name) for source in self.sources), default=0)

    def next_ms(self, name: str, wall_ms: int) -> int:
        """Return now, or the time just after the newest if that is later, and nodes would accept it."""
        times_ms = (source(name) + 1 for source in self.sources)
        return max([wall_ms, *(time_ms for time_ms in times_ms if time_ms <= wall_ms + FUTURE_MS_MAX)])

    def can_follow(self, name: str, wall_ms: int) -> bool:
        """False if the newest is so far ahead that nodes would refuse a record after it."""
        return self.newest_ms(name) < wall_ms + FUTURE_MS_MAX

    def stamp(self, id: str, series: str, own_ms: int, wall_ms: int, batch: dict[str, int]) -> int:
        """`batch` collects the stamps of the members that are made but not yet stored, by name."""
        name = name_in(id, series)
        after_ms = (batch.get(name) or self.newest_ms(name)) + 1
        # An alert that is out of order is better than one that is refused.
        batch[name] = after_ms if own_ms < after_ms <= wall_ms + FUTURE_MS_MAX else own_ms
        return batch[name]
