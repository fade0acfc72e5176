"""HTTP/1.1 on one connection.

`GuardedH11` extends hypercorn's `H11Protocol`. It checks the head and access before the application starts or
`100 Continue` is sent, bounds the number of chunks, and joins head and body into one write. A comment names
each fault of hypercorn that it works around.
"""

import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import lru_cache
from http import HTTPStatus
from typing import Final, cast
from urllib.parse import quote, unquote

import h11
import trio
from hypercorn.config import Config
from hypercorn.events import Closed, Event, RawData, Updated
from hypercorn.protocol.events import Body, EndBody, Request, Response, StreamClosed
from hypercorn.protocol.events import Event as StreamEvent
from hypercorn.protocol.h11 import STREAM_ID, H11Protocol, H11WSConnection
from hypercorn.typing import AppWrapper, ConnectionState, H11SendableEvent

from api.access.grant import CURRENT_GRANT
from api.access.rules import Headers
from api.access.unencrypted import CAME_PLAIN
from api.errors import Problem
from api.http.exchange import ConnectionTasks, GuardedHTTPStream, GuardedWSStream
from api.http.heads import check_head, head_too_large, is_upload, is_websocket
from api.http.reply import Reply
from api.http.state import ClientSlot, ServerState

# A body up to this size shares one write with the head. A larger one is not worth copying.
JOIN_BYTES_MAX: Final = 64 * 1024

# Past this many pieces, a body must keep a mean size of `PIECE_BYTES_MEAN_MIN`.
PIECES_FREE: Final = 4096

# h11 needs about 10 µs a piece, so 8 MiB in single bytes would take 90 s of CPU.
PIECE_BYTES_MEAN_MIN: Final = 64

# Pieces of a refused body that are skipped; with more, the connection closes. One read can bring 10,000,
# which would block the loop for half a second.
PIECES_DROPPED: Final = 16

# An upload counts as large once its route has taken this much, which it does only after all its checks.
LARGE_UPLOAD_BYTES: Final = 1024 * 1024

# Response heads contain the date, so an entry is useful for one second.
HEADS_KEPT: Final = 64

_NOT_ASCII: Final = re.compile(rb"[\x80-\xff]+")
_REASONS: Final = {status.value: status.phrase.encode() for status in HTTPStatus}


# h11 needs time to check the headers. The cache saves 26 µs for each request.
@lru_cache(HEADS_KEPT)
def _checked(
    status: int, headers: tuple[tuple[bytes, bytes], ...], config: Config, second: int
) -> h11.Response:
    """`second` only expires the cache entry, to renew `Date`."""
    dated = [*headers, *config.response_headers("h11")]
    return h11.Response(headers=dated, status_code=status, reason=_REASONS.get(status, b""))


def _path(request: h11.Request) -> str:
    return unquote(request.target.partition(b"?")[0].decode("ascii"))


def _is_event_source(request: h11.Request | None) -> bool:
    """Return whether the request has the headers of the `EventSource` of a browser or of Node.js."""
    sent = dict(request.headers) if request is not None else {}
    is_fetch = sent.get(b"user-agent", b"").startswith(b"Mozilla/") or b"sec-fetch-mode" in sent
    return is_fetch and (sent.get(b"accept"), sent.get(b"cache-control")) == (
        b"text/event-stream",
        b"no-cache",
    )


# curl sends `?search=Küche` as it was typed. h11 refuses that, and has no hook before its parser.
def _escape_target(buffer: bytearray) -> None:
    """Percent-encode the bytes outside ASCII in the request line at the start of `buffer`."""
    end = buffer.find(b"\n")
    if end > 0 and not buffer[:end].isascii():
        method, space, rest = bytes(buffer[:end]).partition(b" ")
        buffer[:end] = method + space + _NOT_ASCII.sub(lambda run: quote(run[0]).encode(), rest)


class GuardedH11(H11Protocol):
    """hypercorn's protocol, with limits and access checks.

    Attributes:
        finished: the connection is closing; further input is ignored.
        cut: it closes because the client does not read or has vanished.
    """

    def __init__(
        self,
        state: ServerState,
        app: AppWrapper,
        tasks: ConnectionTasks,
        is_https: bool,
        client: tuple[str, int],
        server: tuple[str, int],
        send: Callable[[Event], Awaitable[None]],
        slot: ClientSlot | None = None,
    ) -> None:
        super().__init__(
            app, state.config, state.context, tasks, ConnectionState({}), is_https, client, server, send
        )
        self.finished = self.cut = False
        self._state = state
        self._slot = slot or ClientSlot(state, client[0])
        self._address = client[0]  # the client of the current request
        self._head = b""
        self._request: h11.Request | None = None
        self._pieces = self._pieces_bytes = 0
        self._is_upload = False
        self._cors: list[tuple[bytes, bytes]] = []
        self._prefer = b""

    @property
    def between_requests(self) -> bool:
        """Whether all requests are answered, and no byte of the next one has arrived."""
        return self.connection.their_state is h11.IDLE and not self.connection.trailing_data[0]

    @property
    def is_read_whole(self) -> bool:
        """Whether the client has sent all of its last request, so that a close cannot reset the response."""
        return self.connection.their_state not in {h11.SEND_BODY, h11.ERROR}

    def framed(self, data: bytes) -> bytes:
        """Return the bytes that send `data` on the open WebSocket or stream; none if that has ended."""
        if isinstance(self.stream, GuardedWSStream):
            return data if self.stream.is_open else b""
        if self.finished or self.stream is None or self._request is None or not data:
            return b""
        # A feed has no Content-Length, so h11 keeps no count of its body. To let h11 make the chunk (RFC 9112
        # section 7.1) would take a fifth of the time of a delivery.
        return data if self._request.http_version < b"1.1" else b"%x\r\n%b\r\n" % (len(data), data)

    @property
    def answering(self) -> bool:
        return isinstance(self.stream, GuardedHTTPStream)

    @property
    def is_in_large_upload(self) -> bool:
        """Whether the next bytes belong to the body of a large upload that has a Content-Length."""
        if not (self._is_upload and self._pieces_bytes >= LARGE_UPLOAD_BYTES and self.answering):
            return False
        if self._request is None or self.connection.their_state is not h11.SEND_BODY:
            return False
        return all(name != b"transfer-encoding" for name, _ in self._request.headers)

    async def send_continue(self) -> None:
        if self.connection.they_are_waiting_for_100_continue:
            await self._send_h11_event(h11.InformationalResponse(status_code=100, headers=[]))

    async def hang_up(self) -> None:
        """Tell the application that the client will send no more data."""
        if isinstance(self.stream, GuardedHTTPStream | GuardedWSStream):
            await self.stream.hang_up(self.cut)

    # hypercorn answers `Expect: 100-continue` before this server could refuse the request. It limits neither
    # the number of headers nor the number of chunks in a body. And it can wait forever on a connection that
    # it has closed.
    async def _handle_events(self) -> None:
        while not self.finished:
            try:
                event = self._next_event()
            except h11.RemoteProtocolError as error:
                error.__traceback__ = None  # One of h11's frames refers to the error, which makes a cycle.
                await self._refuse(self._malformed(error))
                return
            if isinstance(event, h11.Request):
                await self._begin(event)
            elif event is h11.PAUSED:
                await self.can_read.clear()
                await self.can_read.wait()
            elif event is h11.NEED_DATA or isinstance(event, h11.ConnectionClosed) or self.stream is None:
                return
            elif isinstance(event, h11.Data):
                await self._forward_body(event)
            elif isinstance(event, h11.EndOfMessage):
                await self.stream.handle(EndBody(stream_id=STREAM_ID))
            else:
                await self.stream.handle(cast("StreamEvent", event))  # data for a WebSocket

    def _next_event(self) -> object:
        # Ignore all data after the last request of a connection. It is often a line end (RFC 9112 section
        # 2.2) or another request. h11 would report an error, and the valid last request would be answered
        # with 400.
        if self.connection.their_state is h11.MUST_CLOSE and self.connection.trailing_data[0]:
            return h11.PAUSED
        if self.connection.their_state is h11.IDLE:
            _escape_target(self.connection._receive_buffer._data)
        return self.connection.next_event()

    def _malformed(self, error: h11.RemoteProtocolError) -> Problem:
        # Do not use the text of h11's error, because it may quote a password.
        if error.error_status_hint == 431:
            return head_too_large(self._state.limits)
        if error.error_status_hint == 501:
            return Problem("not-implemented", "the only Transfer-Encoding that this node supports is chunked")
        return Problem("bad-request", "this is not a valid HTTP/1.1 request")

    async def _begin(self, request: h11.Request) -> None:
        await self.send(Updated(idle=False))
        headers = list(request.headers)
        problem = check_head(request, headers, self._state.limits, self._state.access.ntfy_paths)
        if problem is not None:
            await self._refuse(problem, request)
            return
        self._request, self._pieces, self._pieces_bytes = request, 0, 0
        self._is_upload = is_upload(request.method, request.target)
        state, method, path = self._state, request.method.decode("ascii").upper(), _path(request)
        is_socket = is_websocket(request, headers)
        self._cors = state.access.cors_headers(headers)
        self._prefer = b",".join(value for name, value in headers if name == b"prefer")
        query = request.target.partition(b"?")[2]
        self._address = self._slot.sender.client(headers)
        CAME_PLAIN.set(self._slot.sender.came_unencrypted(headers))
        grant = await self._slot.begin_request(self._address, self._prefer) or state.access.admit(
            headers, method, path, self._address, trio.current_time(), is_websocket=is_socket, query=query
        )
        if isinstance(grant, Problem):
            if await self._drop_event_source(grant.status):
                return
            self._drop_body()
            await self._send_reply(state.refuse(grant, path), request)
            await self._maybe_recycle()
            return
        CURRENT_GRANT.set(grant)
        if not self._is_upload:  # that route first checks whether the file fits
            await self.send_continue()
        await self._create_stream(request)

    async def _drop_event_source(self, status: int) -> bool:
        """Close the connection in place of a 503 to an `EventSource`, and return whether it was closed.

        An `EventSource` tries again after a network error, but never after an error status (HTML Living
        Standard, section 9.2.2).
        """
        if status != HTTPStatus.SERVICE_UNAVAILABLE or not _is_event_source(self._request):
            return False
        await self._close_stream()
        await self.send(Closed())
        return True

    def _drop_body(self) -> None:
        """Skip the part of a request's body that has already arrived."""
        with suppress(h11.RemoteProtocolError):  # the connection then closes after the answer
            for _ in range(PIECES_DROPPED + 1):
                if not isinstance(self.connection.next_event(), h11.Data):
                    break

    async def _forward_body(self, piece: h11.Data) -> None:
        self._pieces += 1
        self._pieces_bytes += len(piece.data)
        if self._pieces > PIECES_FREE + self._pieces_bytes // PIECE_BYTES_MEAN_MIN:
            why = f"the chunks of the body are too small; put at least {PIECE_BYTES_MEAN_MIN} bytes in each"
            await self._refuse(Problem("bad-request", why), self._request)
        elif self.stream is not None:
            await self.stream.handle(Body(stream_id=STREAM_ID, data=bytes(piece.data)))

    async def _refuse(self, problem: Problem, request: h11.Request | None = None) -> None:
        """Send an error, unless a response has begun, and close the connection."""
        await self._close_stream()
        if self.connection.our_state in {h11.IDLE, h11.SEND_RESPONSE}:
            # Only `too-large` is sent in the format of the route. All others are sent as problem+json.
            path = _path(request) if request is not None and problem.code == "too-large" else ""
            await self._send_reply(self._state.refuse(problem, path), request)
        await self.send(Closed())

    async def _send_reply(self, reply: Reply, request: h11.Request | None) -> None:
        """`request` is None if h11 could not parse it."""
        body = b"" if request is not None and request.method == b"HEAD" else reply.body
        events = (self._response(reply.status, reply.wire_headers()), h11.Data(data=body), h11.EndOfMessage())
        await self.send(RawData(data=b"".join([self._serialise(event) for event in events])))

    # In hypercorn, one request with invalid HTTP/2 settings ends the whole process.
    async def _check_protocol(self, event: h11.Request) -> None:
        """Ignore requests to switch to HTTP/2."""

    async def _create_stream(self, request: h11.Request) -> None:
        headers = list(request.headers)
        stream_class: type[GuardedHTTPStream | GuardedWSStream] = GuardedHTTPStream
        if is_websocket(request, headers):
            stream_class = GuardedWSStream
            self.connection = H11WSConnection(cast("h11.Connection", self.connection))
            # Never agree to compress a WebSocket. One megabyte of compressed data can become a gigabyte, and
            # each WebSocket would need 120 KiB of memory for compression.
            headers = [pair for pair in headers if pair[0] != b"sec-websocket-extensions"]
        self.stream = stream_class(
            self.app,
            self.config,
            self.context,
            self.task_group,
            self.ssl or self._slot.sender.terminates_tls(headers),
            (self._address, self.client[1] if self.client else 0),
            self.server,
            self.stream_send,
            STREAM_ID,
        )
        await self.stream.handle(
            Request(
                stream_id=STREAM_ID,
                headers=headers,
                http_version=request.http_version.decode(),
                method=request.method.decode("ascii").upper(),
                raw_path=request.target,
                state=self.connection_state,
            )
        )

    async def stream_send(self, event: StreamEvent) -> None:
        if isinstance(event, Response) and event.status_code >= 200:
            if event.status_code >= 500 and await self._drop_event_source(event.status_code):
                return
            # The headers are sent together with the first part of the body.
            self._head = self._serialise(self._response(event.status_code, event.headers))
        elif isinstance(event, Body):
            await self._send_after_head(self._serialise(h11.Data(data=event.data)))
        elif isinstance(event, EndBody):
            await self._send_after_head(self._serialise(h11.EndOfMessage()))
        else:
            if isinstance(event, StreamClosed):
                await self._send_after_head(b"")  # the application failed after it had sent the headers
            await super().stream_send(event)

    def _response(self, status: int, headers: Headers) -> h11.Response:
        close = [(b"connection", b"close")] if self._must_close() else []
        health = self._state.health_headers(self._prefer)
        return _checked(
            status, (*headers, *self._cors, *health, *close), self.config, int(trio.current_time())
        )

    def _must_close(self) -> bool:
        if isinstance(self.connection, H11WSConnection) or self.context.terminated.is_set():
            return True
        return not self.is_read_whole or self._slot.announces_close()

    def _serialise(self, event: H11SendableEvent) -> bytes:
        try:
            return self.connection.send(event) or b""
        except h11.LocalProtocolError:
            if self.connection.their_state is not h11.ERROR:
                raise
            return b""  # as in hypercorn: after an invalid request, h11 may refuse to send

    async def _send_after_head(self, data: bytes) -> None:
        head, self._head = self._head, b""
        if head and len(data) > JOIN_BYTES_MAX:
            await self.send(RawData(data=head))
            head = b""
        if head or data:
            await self.send(RawData(data=head + data))
