"""The events of feeds that the store does not hold. All feeds read them from one bounded buffer."""

from collections import deque
from collections.abc import Iterable
from itertools import islice
from typing import NamedTuple

from api.feeds.encodings import ExpiredEvent, PeerEvent, SupersededEvent
from eventbus import Event, PeerDown, PeerUp, RecordExpired, RecordSuperseded
from validator.name_filter import ends_check
from validator.series import name_of

# Under 1 MB, and sixteen sweeps of at most 250 expired records each.
NOTICES_MAX = 4096


class Notice(NamedTuple):
    """An event that the store does not hold, and what a `NameFilter` asks of the record that has gone."""

    event: ExpiredEvent | SupersededEvent | PeerEvent
    name: str = ""
    ends_check: bool = False


class Notices:
    """The latest notices, numbered consecutively."""

    def __init__(self, notices_max: int = NOTICES_MAX) -> None:
        self._kept: deque[Notice] = deque(maxlen=notices_max)  # never a record: its text may be large
        self.newest = 0

    def add(self, events: Iterable[Event]) -> None:
        for event in events:
            notice = _notice(event)
            if notice is not None:
                self._kept.append(notice)
                self.newest += 1

    def after(self, number: int, count_max: int) -> tuple[list[Notice], int, int]:
        """Return the notices after `number`, how many were lost before them, and the next `number`."""
        if number == self.newest:
            return [], 0, number
        oldest = self.newest - len(self._kept)
        start = max(number, oldest)
        found = list(islice(self._kept, start - oldest, start - oldest + count_max))
        return found, start - number, start + len(found)


def _notice(event: Event) -> Notice | None:
    # `ChunkCache._make` fills in the cursor.
    if isinstance(event, PeerUp):
        return Notice(PeerEvent(event.peer, event.name, "up", ""))
    if isinstance(event, PeerDown):
        return Notice(PeerEvent(event.peer, event.name, "down", "", event.reason))
    if isinstance(event, RecordExpired):
        record = event.record
        expired = ExpiredEvent(record.id, record.digest.hex(), record.time_stamp, "")
        return Notice(expired, name_of(record), ends_check(record))
    if isinstance(event, RecordSuperseded):
        winner, loser = event.winner, event.loser
        superseded = SupersededEvent(winner.id, winner.digest.hex(), loser.digest.hex(), "")
        # Only a client that may read the loser has a copy to delete. The winner comes as a record.
        return Notice(superseded, name_of(loser), ends_check(loser))
    return None
