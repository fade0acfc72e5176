"""The connections of a watch. `progress.py` decides where it continues and what it skips."""

import http.client
import secrets
import socket
import threading
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from random import Random
from typing import Self
from urllib.parse import urlencode

import msgspec

from node.client.progress import Delivery, Progress, StreamPosition, WatchState
from node.client.request import (
    LISTING_LIMIT,
    RESPONSE_TIMEOUT_S,
    BadOption,
    CertificateChanged,
    NodeAddress,
    connect,
    lines,
    send,
)
from node.http_client.errors import NodeRefused, NodeUnreachable
from node.http_client.media_types import JSON, NDJSON
from node.schema.records import ReceivedRecord, RecordPage

# After this long without a line, the watch fails over. A healthy node sends a line at least every 15 s.
SILENCE_S = 35.0

# Clocks may be 60 s apart, so a new record can be stamped that far back. A watch from `now` marks the
# existing records in this window as seen.
BEFORE_NOW_MS = 60_000

# Any other 4xx means that the request itself is wrong.
_TRY_ANOTHER = (408, 429)


class Watch(Iterator[ReceivedRecord]):
    """An iterator that waits for new records and returns each once. To end it, call `close` from any thread.

    If a node fails, the watch continues with the next. If two texts are posted under one id at the same
    moment, the cluster keeps one, but the watch can return both.

    Raises:
        NodeUnreachable: no node answers at the first attempt. Later, the watch never gives up.
        NodeRefused: the request itself is wrong, for example its credentials.
        BadOption: an address, a password or a token cannot be used.

    Attributes:
        report: called with a sentence for people when no node answers any more, and when one answers again.
            By default, it does nothing.
    """

    def __init__(
        self, addresses: Sequence[NodeAddress], since: str, prefix: str, resume: WatchState | None
    ) -> None:
        self._addresses = addresses
        self._prefix = prefix
        nodes = [address.node for address in addresses]
        self._position = StreamPosition(nodes, since, resume, Random(secrets.randbits(64)))
        self._progress = Progress(resume)
        self._batches = self._follow()
        self.ready: deque[Delivery] = deque()
        self.report: Callable[[str], None] = lambda sentence: None
        self._answered = False  # whether the current node has answered
        self._silent = False  # whether we have reported that no node answers
        self._closed = threading.Event()
        self._socket: socket.socket | None = None
        self._lock = threading.Lock()

    @property
    def is_silent(self) -> bool:
        """Whether no node answers any more. It changes just before each call of `report`."""
        return self._silent

    def __next__(self) -> ReceivedRecord:
        while True:
            record = self.next_ready()
            if record is not None:
                return record
            batch = self.wait_for_batch()
            if not batch:
                raise StopIteration
            self.ready.extend(batch)

    def next_ready(self) -> ReceivedRecord | None:
        """Return the next record if it has already arrived, otherwise None. Never waits."""
        while self.ready:
            delivery = self.ready.popleft()
            self._progress.begin(delivery)
            self._progress.done(delivery)
            if delivery.record is not None:
                return delivery.record
        return None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def wait_for_batch(self) -> list[Delivery]:
        """Wait until the node sends records, and return them. Return an empty list if the watch is closed."""
        # For callers that keep their own `Progress`. All others iterate over the watch.
        for batch in self._batches:
            return batch
        return []

    def state(self) -> WatchState:
        """Return the position, to pass to a later watch as `resume`."""
        return self._progress.state()

    def close(self) -> None:
        """End the watch. You can call this while another thread waits for the next record."""
        self._closed.set()
        with self._lock:
            if self._socket is not None:
                with suppress(OSError):  # it is closed already
                    # This wakes the thread that reads. `SSLSocket.shutdown` is not used, because it would
                    # wait for the node.
                    socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def _follow(self) -> Iterator[list[Delivery]]:
        while not self._closed.is_set():
            self._answered = False
            try:
                yield from self._stream(self._addresses[self._position.node])
                reason = ""
            except NodeRefused as refused:
                has_other = refused.is_local_trouble and len(self._addresses) > 1
                if refused.status < 500 and refused.status not in _TRY_ANOTHER and not has_other:
                    raise
                reason = str(refused)
            except BadOption:  # it is a ValueError, but another node would not help
                raise
            except (NodeUnreachable, OSError, http.client.HTTPException, ValueError) as error:
                if isinstance(error, CertificateChanged) and len(self._addresses) == 1:
                    raise
                reason = str(error)
            pause_s = self._position.failed()
            if self._position.given_up and not self._closed.is_set():
                raise NodeUnreachable(reason)
            # A node also ends a stream that is read too slowly. Then it answers the next attempt.
            if pause_s and not (self._answered or self._silent or self._closed.is_set()):
                self._silent = True
                self.report(f"no node answers at {', '.join(a.node for a in self._addresses)}; trying again")
            self._closed.wait(pause_s)

    def _stream(self, address: NodeAddress) -> Iterator[list[Delivery]]:
        if self._position.since == "now":
            yield [self._begin(address)]
        query = urlencode({"since": self._position.since, "prefix": self._prefix})
        with self._open(address, f"/v1/stream?{query}", NDJSON, SILENCE_S) as response:
            self._position.connected()
            self._answered = True
            if self._silent:
                self._silent = False
                self.report(f"{address.node} answers again")
            for some in lines(response.read1):
                if self._closed.is_set():
                    return
                yield [self._position.receive(line) for line in some]

    def _begin(self, address: NodeAddress) -> Delivery:
        """Resolve `now` to a cursor, and collect the records that must not count as new."""
        with self._open(address, "/v1/node") as response:
            now = msgspec.json.decode(response.read(), type=_Now)
        if not now.ready:  # it cannot list what it has yet to copy, but leaves that out after this cursor
            with self._open(address, "/v1/records?since=now&limit=1") as response:
                page = msgspec.json.decode(response.read(), type=RecordPage)
            if not page.records and not page.next.endswith(".0"):  # older releases put no time into it
                return self._position.begin(page.next, [])
        since, held = str(now.wall_ms - BEFORE_NOW_MS), list[ReceivedRecord]()
        while True:
            query = urlencode({"since": since, "prefix": self._prefix, "limit": LISTING_LIMIT})
            with self._open(address, f"/v1/records?{query}") as response:
                page = msgspec.json.decode(response.read(), type=RecordPage)
            held += page.records
            since = page.next
            if not page.more:
                return self._position.begin(since, held)

    @contextmanager
    def _open(
        self, address: NodeAddress, path: str, accept: str = JSON, timeout_s: float = RESPONSE_TIMEOUT_S
    ) -> Generator[http.client.HTTPResponse]:
        """Send a GET that `close` can interrupt from another thread."""
        with closing(address.connection(timeout_s)) as connection:
            opened = connect(address, connection)  # without the lock, or `close` would wait for the node
            with self._lock:
                self._socket = opened
            if self._closed.is_set():
                raise NodeUnreachable("closed")
            try:
                yield send(address, connection, "GET", path, None, {"accept": accept})
            finally:
                with self._lock:
                    self._socket = None


class _Now(msgspec.Struct):
    wall_ms: int
    ready: bool = True
