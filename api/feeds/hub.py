"""Manage all feeds of a node: limit their number, and wake them when there is something new to send.

A feed sends new records to one client. A slow client delays only its own feed.
"""

import math
from collections import Counter
from collections.abc import AsyncGenerator, Sequence
from dataclasses import dataclass, field
from typing import Annotated, Final, Self

import msgspec
import structlog
import trio

from api.errors import Problem
from api.feeds.cursor import Position, parse_before, parse_since
from api.feeds.encodings import Encoding
from api.feeds.feed import ChunkCache, Feed, Prefix
from api.http.limits import HttpLimits
from eventbus import (
    BusClosed,
    Event,
    PeerDown,
    PeerUp,
    RecordExpired,
    RecordRetracted,
    RecordStored,
    RecordSuperseded,
    SubscriberLagged,
    Subscription,
)
from node.exports import Node, counted_address

# A feed needs half of this time on the CPU. Records that arrive during the pause are sent together.
PAUSE_PER_FEED_S: Final = 100e-6
"""The node pauses between two deliveries of new records. Each connected reader makes the pause this many
seconds longer, so that more readers do not need more CPU time."""

SHORTEST_PAUSE_S: Final = 0.002
"""The node skips the pause between two deliveries if it would be shorter than this many seconds."""

LONGEST_PAUSE_S: Final = 0.1

FEED_KINDS: Final = ("sse", "ndjson", "poll", "ws", "raw", "publish", "ntfy", "redis")

_RETRY_LATER = {"retry-after": "5"}

_log: structlog.stdlib.BoundLogger = structlog.get_logger("api.feeds.hub")


@dataclass(frozen=True, slots=True)
class FeedLimits:
    """Limits for feeds. A feed sends new records to one client."""

    feeds_max: int = 384
    """How many feeds may be open at once: three quarters of all client connections. The other connections
    stay free for clients that post records."""

    feeds_per_address_max: int = 48
    """How many feeds one client address may open: three quarters of its connections. The other connections
    stay free for posting records."""

    # For the other limits, such a WebSocket counts as one feed, because it serves its feeds one after the
    # other.
    subscriptions_max: int = 16
    """How many feeds a client may follow over one WebSocket. This is enough for a web page with a dozen
    panels."""

    keep_alive_s: float = 15.0
    """After this many seconds without an event, a client gets a keep-alive message. Most proxies close a
    connection that is silent for twice as long."""

    @classmethod
    def within(cls, http: HttpLimits) -> Self:
        """Calculate the limits for feeds from the HTTP server's limits for connections."""
        return cls(max(http.connections_max * 3 // 4, 1), max(http.connections_per_address_max * 3 // 4, 1))


CountByKind = Annotated[
    Counter[str],
    msgspec.Meta(extra_json_schema={"type": "object", "additionalProperties": {"type": "integer"}}),
]


@dataclass(slots=True)
class FeedStatistics:
    """Counters of the feeds, which send new records to clients. Most are kept for each kind of feed, such as
    `sse`.

    Attributes:
        open: how many feeds are open now.
        opened: how many feeds were opened since the start of the node.
        cut: how many feeds ended because the client did not read.
        records: how many records were sent.
        refused: how many clients were refused because too many feeds were open.
    """

    open: CountByKind = field(default_factory=Counter[str])
    opened: CountByKind = field(default_factory=Counter[str])
    cut: CountByKind = field(default_factory=Counter[str])
    records: CountByKind = field(default_factory=Counter[str])
    refused: int = 0


class Reader:
    """A client that receives new records. It counts as an open feed until `close` is called."""

    def __init__(self, feeds: "Feeds", kind: str, address: str) -> None:
        self.feeds = feeds
        self.kind = kind
        self.address = address
        self._bell = trio.Event()

    def ring(self) -> None:
        """Wake the task that serves this client, because there may be something new to send."""
        self._bell.set()

    def reset_bell(self) -> None:
        """Clear the signal that wakes this client's task. Call this before you look for new records, so that
        you miss none."""
        if self._bell.is_set():
            self._bell = trio.Event()

    async def wait_for_bell(self) -> None:
        """Wait until there may be something new to send to this client. Return at once if `ring` was called
        meanwhile."""
        await self._bell.wait()

    def count_sent(self, records: int) -> None:
        """Add `records` to the statistics: the number of records that were just sent to this client."""
        self.feeds.statistics.records[self.kind] += records

    async def chunks(self, feed: Feed, silence_s: float = math.inf) -> AsyncGenerator[bytes]:
        """Yield the data to send to this client, until the node stops.

        If there was nothing to send for `silence_s` seconds, yield `b""`.
        """
        due_s = trio.current_time() + silence_s
        while not self.feeds.closing:
            self.reset_bell()
            chunk = feed.next_chunk()
            if chunk is None:
                with trio.move_on_at(due_s):
                    await self.wait_for_bell()
            elif chunk.data:
                yield chunk.data
                self.count_sent(chunk.records)
                due_s = trio.current_time() + silence_s
            else:
                await trio.lowlevel.checkpoint()
            if trio.current_time() >= due_s:
                yield b""
                due_s = trio.current_time() + silence_s

    def close(self, *, cut_at: str | None = None) -> None:
        """Remove this client from the readers of the node, because its feed has ended.

        Args:
            cut_at: the client's last cursor, if the server disconnected the client because it did not read.
        """
        self.feeds.remove(self, cut_at)


class Feeds:
    """All feeds of one node. A feed sends new records to one client.

    Attributes:
        closing: bool, whether the node is stopping. Every feed then ends by itself.
        statistics: counts the open feeds and the records that were sent.
    """

    def __init__(self, node: Node, limits: FeedLimits | None = None) -> None:
        self.node = node
        self.limits = limits or FeedLimits()
        self.statistics = FeedStatistics()
        self.closing = False
        self._chunks = ChunkCache(node)
        self._readers: dict[Reader, None] = {}
        self._by_address: Counter[str] = Counter()
        self._record_queued = False
        self._subscription = self._subscribe()

    async def run(self) -> None:
        """Wake the feeds whenever something happens in the node, so that they can tell their clients.

        Return when the event bus closes, because the node is stopping.
        """
        while True:
            try:
                events = await self._subscription.receive()
                self._record_queued = False
                self._chunks.notices.add(events)
                # While this task waits for the next event, it must not keep a text that is taken back.
                del events
            except BusClosed:
                return
            except SubscriberLagged:
                self._chunks.notices.skip(1)
                self._subscription = self._subscribe()
            for reader in self._readers:
                reader.ring()
            pause_s = len(self._readers) * PAUSE_PER_FEED_S
            if pause_s > SHORTEST_PAUSE_S:
                await trio.sleep(min(pause_s, LONGEST_PAUSE_S))

    def open(self, kind: str, address: str) -> Reader:
        """Register a client that wants to receive new records.

        Call `close` on the result when the client is gone.

        Raises:
            Problem: `busy`, because too many feeds are open or the node is stopping.
        """
        if self.closing:
            raise Problem("busy", "the node is stopping; use another node", _RETRY_LATER)
        host = counted_address(address)
        for count, most, where in (
            (len(self._readers), self.limits.feeds_max, "on this node"),
            (self._by_address[host], self.limits.feeds_per_address_max, "from your address"),
        ):
            if count >= most:
                self.statistics.refused += 1
                raise Problem(
                    "busy", f"{count} feeds are open {where}, which is the maximum; try later", _RETRY_LATER
                )
        reader = Reader(self, kind, address)
        self._readers[reader] = None
        self._by_address[host] += 1
        self.statistics.open[kind] += 1
        self.statistics.opened[kind] += 1
        return reader

    def position(self, since: str | None, before: str | None = None) -> Position:
        """Parse the parameters `since` and `before`. They say with which record a feed or a list begins.

        Raises Problem if a parameter is not valid.
        """
        node, newest_seq = self.node, self.node.store_statistics().seq
        position = parse_since(since, node.boot, node.wall_ms(), newest_seq)
        return parse_before(before, position, node.boot, newest_seq) if before else position

    def source(self, seq: int) -> str:
        """Return where record number `seq` came from: `here`, the id of a peer, or an empty text if the node
        does not remember it."""
        return self._chunks.source(seq)

    def follow(self, start: Position, prefix: Prefix, encoding: Encoding) -> Feed:
        """Make a feed for one client. It begins at the position `start`.

        The feed contains only records whose id begins with `prefix`, or with one of several prefixes.
        """
        return Feed(self._chunks, start, prefix, encoding)

    def remove(self, reader: Reader, cut_at: str | None) -> None:
        """Remove a client whose feed has ended. A second call does nothing."""
        if reader not in self._readers:
            return
        del self._readers[reader]
        host = counted_address(reader.address)
        self._by_address[host] -= 1
        if not self._by_address[host]:
            del self._by_address[host]
        self.statistics.open[reader.kind] -= 1
        if cut_at is not None:
            self.statistics.cut[reader.kind] += 1
            _log.info(
                "disconnected a client that did not read its feed",
                kind=reader.kind,
                address=reader.address,
                cursor=cut_at,
            )
        if not self._readers:
            self._chunks.clear()

    def close(self) -> None:
        """End all feeds, because the node is stopping. Their clients can continue on another node."""
        self.closing = True
        for reader in self._readers:
            reader.ring()

    def _subscribe(self) -> Subscription:
        self._record_queued = False
        return self.node.bus.subscribe(
            RecordStored,
            RecordSuperseded,
            RecordRetracted,
            RecordExpired,
            PeerUp,
            PeerDown,
            wants=self._wanted,
        )

    def _wanted(self, events: Sequence[Event]) -> Sequence[Event]:
        """Filter the node's events: return those that the feeds need. If no feed is open, return none."""
        # No call for each record: this runs for every post, even if no feed is open.
        sources = [(event.seq, event.source) for event in events if type(event) is RecordStored]
        self._chunks.add_sources(sources)
        if len(sources) < len(events) and RecordRetracted in map(type, events):
            self._chunks.forget_texts()
        return [event for event in events if self._is_wanted(event)] if self._readers else ()

    def _is_wanted(self, event: Event) -> bool:
        """Return whether the feeds need to know about this event."""
        if isinstance(event, RecordStored):
            # One event is enough to wake the feeds. They then read all new records from the store.
            was_queued, self._record_queued = self._record_queued, True
            return not was_queued
        return not isinstance(event, RecordRetracted)  # the withdrawal itself comes as a new record
