"""Log the id of each text that loses a conflict. Its client was told `ok`, and gets no other answer."""

from collections.abc import Callable, Sequence

from cluster.pacing import LogLimit
from cluster.protocol.engine_io import Now
from eventbus import Event, RecordSuperseded
from eventbus.log import Logger

_log = Logger("dayfly.node")

# Lines a minute. The end of a partition can bring any number of conflicts.
CONFLICTS_LOGGED_MAX = 10


class ConflictLog:
    def __init__(self, clock: Callable[[], Now]) -> None:
        self._clock = clock
        self._logged = LogLimit(CONFLICTS_LOGGED_MAX)
        self._unlogged = 0

    def on_events(self, events: Sequence[Event]) -> None:
        for event in events:
            # A post that was repeated on another node has the same text, so nothing is lost.
            if type(event) is RecordSuperseded and event.loser.raw != event.winner.raw:
                self._write(event.loser.id)

    def _write(self, id: str) -> None:
        if not self._logged.allows(self._clock().s, key=id):
            self._unlogged += 1
            return
        more = {"unlogged": self._unlogged} if self._unlogged else {}
        self._unlogged = 0
        _log.warning("a text was replaced by an earlier one with the same id", id=id, **more)
