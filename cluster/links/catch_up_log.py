"""Log each catch-up: how many records this node has fetched, and how long that took.

A catch-up begins with a requested record from a peer that is not known to be in sync, as after a start or a
partition. It ends when pings show that those peers are in sync. The end of a session would not do, because
only one side of a link runs the session, and both may lack records.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from cluster.membership.peers import Peer
from cluster.pacing import LogLimit
from cluster.protocol.engine_io import Input, RecordsReceived
from eventbus.log import Logger

_log = Logger("dayfly.cluster")

# Lines a minute. An overloaded node can fall behind between any two pings.
CATCH_UPS_LOGGED_MAX = 10


@dataclass(frozen=True, slots=True)
class CaughtUp:
    """A finished catch-up.

    Attributes:
        number: 1 for the first since the node started.
        records: how many it fetched, with retractions and hidden records.
        took_ms: from the new link, or the ping that showed a difference, to the last record.
        peers: the names of the nodes that sent them.
    """

    number: int
    records: int
    took_ms: int
    peers: list[str]


class CatchUpLog:
    def __init__(self, peers: Mapping[bytes, Peer]) -> None:
        self.last: CaughtUp | None = None
        self._peers = peers  # a live view
        self._logged = LogLimit(CATCH_UPS_LOGGED_MAX)
        self._sources: dict[bytes, str] = {}  # their names; empty between catch-ups
        self._records = 0
        self._began_s = 0.0
        self._received_s = 0.0

    def note(self, event: Input, now_s: float) -> None:
        """Call this after the engine has handled an input."""
        if isinstance(event, RecordsReceived):
            if event.admitted.stored and not event.origin:
                self._count(event, now_s)
        elif self._sources:
            self._end_if_in_sync(now_s)

    def _count(self, event: RecordsReceived, now_s: float) -> None:
        peer = self._peers.get(event.peer)
        if peer is None or peer.in_sync:  # Large records are always requested, and were not missed.
            return
        if not self._sources:
            self._records = 0
            self._began_s = peer.pinged_s  # Before the first ping, this is when the link came up.
        self._sources[event.peer] = peer.hello.name
        self._records += len(event.admitted.stored)
        self._received_s = now_s

    def _end_if_in_sync(self, now_s: float) -> None:
        linked = [self._peers[source] for source in self._sources if source in self._peers]
        if not linked:
            # Nobody can confirm that the sources had no more, so nothing is logged.
            if any(peer.in_sync for peer in self._peers.values()):
                self._sources = {}
            return
        if not all(peer.in_sync for peer in linked):
            return
        self.last = CaughtUp(
            number=self.last.number + 1 if self.last else 1,
            records=self._records,
            took_ms=round((self._received_s - self._began_s) * 1000),
            peers=sorted(set(self._sources.values())),
        )
        self._sources = {}
        if self._logged.allows(now_s, key=self.last.number):
            peers = ",".join(self.last.peers)
            _log.info("caught up", records=self.last.records, took_ms=self.last.took_ms, peers=peers)
