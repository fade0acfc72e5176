"""Tell the engine what clients posted to this node and what they took back, so that it tells the peers."""

from collections.abc import Callable, Sequence, Sized

from cluster.broadcast.dissemination import large_among
from cluster.protocol.engine_io import Input, RecordsPosted
from eventbus import Event, Pacer, RecordRetracted, RecordStored
from validator import Record

BURST_RECORDS = 64
GATHER_S = 0.004
"""How many seconds to wait for more records of a large batch, so that the peers get them together."""
# The node stores a batch in slices of 200 records. Without this pause, each slice would wake every peer.

GATHERED_MAX = 1_024
"""If this many new records are waiting, they are sent without further delay."""


class OwnPosts:
    """Pass the records that clients post to this node to the engine. Run `pacer.run` in a task.

    Args:
        links: the links to all peers, at any time.
    """

    def __init__(self, feed: Callable[[Input], None], links: Sized) -> None:
        self._feed = feed
        self._links = links
        self._records: list[Record] = []
        self.pacer = Pacer(self.send)

    def hear(self, events: Sequence[Event]) -> None:
        """Listen to the event bus. Leave out records from peers, because the engine knows them already."""
        for event in events:
            if type(event) is RecordStored:
                if not event.source and self._links:
                    self._records.append(event.record)
            elif type(event) is RecordRetracted and event.loser and not event.source:
                self._feed(RecordsPosted((), (), (event.loser,)))
        if len(self._records) >= GATHERED_MAX:
            self.send()
        elif self._records:
            self.pacer.ring()

    def send(self) -> float:
        """Pass all waiting records to the engine. Return how many seconds to collect the next ones."""
        records, self._records = self._records, []
        if records:
            digests, large = [record.key[8:] for record in records], large_among(records)
            self._feed(RecordsPosted([d for d in digests if d not in large] if large else digests, large))
        return GATHER_S if len(records) >= BURST_RECORDS else 0.0
