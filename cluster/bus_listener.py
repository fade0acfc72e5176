"""Feed local posts and retractions from the event bus to the engine."""

from collections.abc import Callable, Sequence, Sized

from cluster.broadcast.dissemination import large_among
from cluster.protocol.engine_io import Input, RecordsPosted
from eventbus import Event, Pacer, RecordRetracted, RecordStored
from validator import Record

BURST_RECORDS = 64
# The pause after a burst. A batch is stored in slices of 200, and each would otherwise wake every peer.
GATHER_S = 0.004

# So many are sent without that pause.
GATHERED_MAX = 1_024


class OwnPosts:
    """Batches local posts while there are `links`. The owner must run `pacer.run`."""

    def __init__(self, feed: Callable[[Input], None], links: Sized) -> None:
        self._feed = feed
        self._links = links
        self._records: list[Record] = []
        self.pacer = Pacer(self.send)

    def on_events(self, events: Sequence[Event]) -> None:
        """Gather the events of the bus for the engine.

        Events with a `source` came from a peer, so the engine knows them already.
        """
        for event in events:
            if type(event) is RecordStored:
                if not event.source and self._links:
                    self._records.append(event.record)
            elif type(event) is RecordRetracted and event.loser and not event.source:
                self._feed(RecordsPosted(digests=(), lost=(event.loser,)))
        if len(self._records) >= GATHERED_MAX:
            self.send()
        elif self._records:
            self.pacer.notify()

    def send(self) -> float:
        """Return the pause before the next batch."""
        records, self._records = self._records, []
        if records:
            digests, large = [record.key[8:] for record in records], large_among(records)
            self._feed(RecordsPosted([d for d in digests if d not in large] if large else digests, large))
        return GATHER_S if len(records) >= BURST_RECORDS else 0.0
