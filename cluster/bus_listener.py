"""Tell the engine what clients posted to this node and what they took back, so that it tells the peers."""

from collections.abc import Callable, Sequence

import trio

from cluster.broadcast.dissemination import large_among
from cluster.protocol.engine_io import Input, PostsMissed, RecordsPosted
from eventbus import BusClosed, Event, EventBus, RecordRetracted, RecordStored, SubscriberLagged

BURST_EVENTS = 64
GATHER_S = 0.004
"""How many seconds to wait for more records of a large batch, so that the peers get them together."""
# The node stores a batch in slices of 200 records. Without this pause, each slice would wake every peer.


async def follow(bus: EventBus, feed: Callable[[Input], None]) -> None:
    """Wait for records that clients post to this node, and pass each to the engine by calling `feed`. Return
    when the event bus is closed."""
    while True:
        # Records from peers do not wake this task, because the engine already knows them.
        with bus.subscribe(RecordStored, RecordRetracted, wants=_posted_here) as subscription:
            try:
                while True:
                    events = await subscription.receive()
                    if len(events) >= BURST_EVENTS:
                        await trio.sleep(GATHER_S)
                        events += subscription.receive_nowait()
                    feed(_posted(events))
                    del events  # or the texts would stay in memory until the next post
            # Clients post faster than we can read, so the event bus dropped some events. The engine now
            # compares our records with those of the peers, to find what they lack.
            except SubscriberLagged:
                feed(PostsMissed())
            except BusClosed:
                return


def _posted(events: Sequence[Event]) -> RecordsPosted:
    records = [event.record for event in events if isinstance(event, RecordStored)]
    digests, large = [record.key[8:] for record in records], large_among(records)
    others = events if len(records) < len(events) else ()
    lost = [event.loser for event in others if type(event) is RecordRetracted and event.loser]
    return RecordsPosted([d for d in digests if d not in large] if large else digests, large, lost)


def _posted_here(events: Sequence[Event]) -> Sequence[Event]:
    """Return the new records that clients posted to this node. Leave out records that came from peers."""
    return [e for e in events if (type(e) is RecordStored or type(e) is RecordRetracted) and not e.source]
