"""Report the records that clients post or take back on this node to the engine, which tells peers."""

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
    """Pass locally posted records to the cluster protocol engine in batches. The caller must run `pacer.run`
    in a task.

    Args:
        links: a live view of the connections to all peers.
    """

    def __init__(self, feed: Callable[[Input], None], links: Sized) -> None:
        self._feed = feed
        self._links = links
        self._records: list[Record] = []
        self.pacer = Pacer(self.send)

    def hear(self, events: Sequence[Event]) -> None:
        """Pass the posts and deletions of local clients from the event bus to the cluster protocol engine.

        Skip records from peers, because the engine already knows them.
        """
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
        """Pass all queued records to the cluster protocol. Return the seconds to wait for the next batch."""
        records, self._records = self._records, []
        if records:
            digests, large = [record.key[8:] for record in records], large_among(records)
            self._feed(RecordsPosted([d for d in digests if d not in large] if large else digests, large))
        return GATHER_S if len(records) >= BURST_RECORDS else 0.0
