"""One client of the feeds.

Each client has a task of its own, so a slow one delays only itself. The task calls `reset_wakeup`, then polls
its feeds, then calls `wait_for_wakeup`; in that order it misses nothing. A reader is in one of two states:

- Its task runs, or waits for the socket or for room in `SendBudget`. Only that task writes.
- Its task is in `wait_for_wakeup`. Other tasks write through `deliver`, until the socket takes no more.

A revoked token cancels the task, which ends the second state at once.
"""

import math
from collections.abc import AsyncGenerator, Callable
from typing import Final, NamedTuple, Protocol

import trio

from api.feeds.current import CurrentFeed
from api.feeds.fanout import Fanout
from api.feeds.feed import Chunk, Feed, Prefix
from api.feeds.resume import Checkpoints
from api.feeds.statistics import FeedStatistics
from api.feeds.watches import Watch, WatchIndex
from api.http.exchange import SendNow
from api.http.send_budget import SMALL_BYTES_MAX, SendBudget
from eventbus import Wakeup
from validator.name_filter import NameFilter

# The other kinds send records only.
KINDS_WITH_NOTICES: Final = ("sse", "ndjson", "ws")

AnyFeed = Feed | CurrentFeed


class KeepAlive(NamedTuple):
    """What a stream sends after `interval_s` of silence, or with `is_regular` also between other events."""

    encode: Callable[[], bytes]
    interval_s: float
    is_regular: bool = False


_NO_KEEP_ALIVE: Final = KeepAlive(bytes, math.inf)


class Hub(Protocol):
    """What all readers of a node share. `api.feeds.hub.Feeds` implements it."""

    closing: bool
    due: dict[Reader, None]
    watches: WatchIndex
    send_budget: SendBudget
    fanout: Fanout
    checkpoints: Checkpoints
    statistics: FeedStatistics

    def remove(self, reader: Reader, cut_at: str | None) -> None: ...


class Reader:
    """A client that counts as an open feed until `close`.

    Attributes:
        has_unsent: `deliver` has left bytes in the connection. The task must flush them, then `release`.
    """

    def __init__(self, feeds: Hub, kind: str, address: str) -> None:
        self.feeds = feeds
        self.kind = kind
        self.address = address
        self._wakeup = Wakeup()
        self._send_now: SendNow | None = None
        self._error: Exception | None = None
        self.attached: list[AnyFeed] = []
        self._keep_alive = _NO_KEEP_ALIVE
        self._keep_alive_due_s = math.inf
        self.has_unsent = False
        self._watches: list[Watch] = []
        self._held_bytes = 0

    def watch(self, prefix: Prefix, names: NameFilter | None = None) -> Watch:
        """Wake this reader for the records that match `prefix` and `names`, until `unwatch` or `close`."""
        wants_notices = self.kind in KINDS_WITH_NOTICES
        watch = Watch(self.feeds.watches, self._mark_due, self.address, wants_notices=wants_notices)
        watch.select([prefix] if isinstance(prefix, str) else prefix, names.names if names else ())
        self._watches.append(watch)
        return watch

    def unwatch(self, watch: Watch | None) -> None:
        if watch in self._watches:
            self._watches.remove(watch)
            watch.select(())

    def attach(self, feed: AnyFeed) -> None:
        """Send this feed to the client, until `detach` or `close`. A second call does nothing."""
        if feed in self.attached:
            return
        if isinstance(feed, CurrentFeed):
            feed.open(self._mark_due, self.address)
        else:
            feed.watch = self.watch(feed.prefix, feed.names)
        self.attached.append(feed)

    def detach(self, feed: AnyFeed) -> None:
        self.attached.remove(feed)
        if isinstance(feed, CurrentFeed):
            feed.close()
        else:
            self.unwatch(feed.watch)
            self.feeds.checkpoints.discard(feed)

    def _mark_due(self) -> None:
        self.feeds.due[self] = None

    @property
    def has_room(self) -> bool:
        """Whether the reader may be sent a large chunk now."""
        return self.feeds.send_budget.full(self.address) is None

    async def take(self, feed: AnyFeed) -> Chunk | None:
        """Return the next chunk. A large one may have to wait, and is in the `SendBudget` until `release`."""
        chunk = feed.next_chunk(math.inf if self.has_room else SMALL_BYTES_MAX)
        if chunk is None and feed.is_behind:
            await self.feeds.send_budget.wait(self.address)
            chunk = feed.next_chunk()
        if chunk is not None:
            self.hold(len(chunk.data))
        return chunk

    def hold(self, size: int) -> None:
        if size > SMALL_BYTES_MAX:
            self._held_bytes += size
            self.feeds.send_budget.add(self.address, size)

    def release(self) -> None:
        self.has_unsent = False
        if self._held_bytes:
            self.feeds.send_budget.add(self.address, -self._held_bytes)
            self._held_bytes = 0

    def deliver(self, now_s: float) -> bool:
        """Write what is due without blocking. If that fails, wake the client's task and return False."""
        if self._send_now is not None and self._wakeup.has_waiters:
            try:
                if self._write(self._send_now, now_s):
                    return True
            except Exception as error:  # A bug must end this client's request, not the caller's task.
                self._error = error
        self._wakeup.notify()
        return False

    def _write(self, send_now: SendNow, now_s: float) -> bool:
        """Write one chunk of each feed. Return False if the client's task must take over."""
        for feed in self.attached:
            chunk = feed.next_chunk(math.inf if self.has_room else SMALL_BYTES_MAX)
            if chunk is not None and chunk.data:
                self._note_sent(chunk, now_s)
                if not send_now(chunk.data):
                    self.hold(len(chunk.data))
                    self.has_unsent = True
                    return False
            if feed.is_behind:
                if chunk is None:
                    return False  # The chunk has to wait for room.
                self.feeds.fanout.enqueue([self])
        if now_s >= self._keep_alive_due_s:
            self.has_unsent = not send_now(self._next_keep_alive(now_s))
        return not self.has_unsent

    def _note_sent(self, chunk: Chunk, now_s: float) -> None:
        self.count_sent(chunk.records)
        if not self._keep_alive.is_regular:
            self._keep_alive_due_s = now_s + self._keep_alive.interval_s

    def _next_keep_alive(self, now_s: float) -> bytes:
        self._keep_alive_due_s = now_s + self._keep_alive.interval_s
        return self._keep_alive.encode()

    def on_timer(self, now_s: float) -> None:
        """Have a keepalive sent if one is due, and set the next timer. Writes do not move the timer."""
        due_s = self._keep_alive_due_s
        if due_s <= now_s:
            self.feeds.fanout.enqueue([self])
            due_s = now_s + self._keep_alive.interval_s
        if due_s < math.inf:
            self.feeds.fanout.set_timer(self, due_s)

    def notify(self) -> None:
        self._wakeup.notify()

    def reset_wakeup(self) -> None:
        self._wakeup.pending = False

    async def wait_for_wakeup(self, send_now: SendNow | None = None) -> None:
        """Wait for a `notify`. Any since the last `reset_wakeup` counts.

        Meanwhile, other tasks write the attached feeds through `send_now`. The wait ends if that fails.
        """
        self._send_now = send_now
        try:
            await self._wakeup.peek()
        finally:
            self._send_now = None
        if self._error is not None:
            raise self._error

    def count_sent(self, records: int) -> None:
        self.feeds.statistics.records[self.kind] += records

    async def chunks(
        self, feed: AnyFeed, send_now: SendNow, keep_alive: KeepAlive = _NO_KEEP_ALIVE
    ) -> AsyncGenerator[bytes]:
        """Yield the data that `send_now` cannot write, until the node stops. `b""` asks for a flush."""
        self.attach(feed)
        self._keep_alive = keep_alive
        self._keep_alive_due_s = trio.current_time() + keep_alive.interval_s
        self.on_timer(trio.current_time())
        while not self.feeds.closing:
            self.reset_wakeup()
            chunk = None
            with trio.move_on_at(self._keep_alive_due_s):
                chunk = await self.take(feed)
            if chunk is not None and chunk.data:
                yield chunk.data
                self.release()
                self._note_sent(chunk, trio.current_time())
            del chunk  # A retracted text must not stay in memory.
            if trio.current_time() >= self._keep_alive_due_s:
                yield self._next_keep_alive(trio.current_time())
            if feed.is_behind:
                self.feeds.fanout.enqueue([self])
            await self.wait_for_wakeup(send_now)
            if self.has_unsent:
                yield b""
                self.release()

    def close(self, *, cut_at: str | None = None) -> None:
        """`cut_at` is the client's last cursor, if it was cut because it did not read or had vanished."""
        self.release()
        self._keep_alive, self._keep_alive_due_s = _NO_KEEP_ALIVE, math.inf
        while self.attached:
            self.detach(self.attached[-1])
        while self._watches:
            self._watches.pop().select(())
        self.feeds.remove(self, cut_at)
