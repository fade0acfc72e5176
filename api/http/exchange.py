"""The ASGI side of one request or WebSocket: its task, its receive queue, and `Exchange`.

The two stream classes override hypercorn's where those have faults; a comment names each fault. In
`app_send`, None means that the application has returned.
"""

import math
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple, cast

import trio
from hypercorn.config import Config
from hypercorn.protocol.events import Data, Event, Request, StreamClosed
from hypercorn.protocol.http_stream import ASGIHTTPState, HTTPStream
from hypercorn.protocol.ws_stream import ASGIWebsocketState, FrameTooLargeError, WSStream
from hypercorn.trio.task_group import TaskGroup
from hypercorn.typing import (
    AppWrapper,
    ASGIReceiveCallable,
    ASGIReceiveEvent,
    ASGISendEvent,
    HTTPScope,
    Scope,
    WebsocketScope,
)
from wsproto.connection import ConnectionState
from wsproto.events import CloseConnection, Message, Ping
from wsproto.frame_protocol import CloseReason

from api.access.grant import current_grant
from api.access.grant_watcher import GrantWatcher, ended
from api.errors import Problem
from api.http.state import HeldMessages, ServerState
from eventbus.log import Logger

# The `reason` of a disconnect event if the server dropped a client that had stopped reading.
CUT: Final = "slow"

# Past either limit, the server stops reading from the client. Fewer events would mean more task switches.
INBOX_EVENTS_MAX: Final = 64

INBOX_BYTES_MAX: Final = 64 * 1024

# How long a cancelled request may take to send its error.
LAST_ANSWER_S: Final = 0.5

_EXTENSION: Final = "dayfly"

# An ASGI event of our own: the application was cancelled, because its token is no longer valid.
_GRANT_ENDED: Final = cast("ASGISendEvent", {"type": "dayfly.grant_ended"})

# An ASGI event of our own: send what `SendNow` has left of a response.
FLUSH: Final = cast("ASGISendEvent", {"type": "dayfly.flush"})

# Writes without blocking. On False some bytes are left in the connection, and the next send flushes them.
SendNow = Callable[[bytes], bool]

_log = Logger("api.http.server")


class Exchange(NamedTuple):
    """Our ASGI scope extension.

    Attributes:
        is_over: whether the connection has ended.
        send_continue: sends `100 Continue`, if the client waits for it.
        send_now: for WebSocket frames, or for a piece of a response whose first piece has been sent.
    """

    state: ServerState
    receive: ASGIReceiveCallable
    # ASGI's disconnect message is less clear: it is also sent if the client has stopped sending, but still
    # reads.
    is_over: Callable[[], bool]
    send_continue: Callable[[], Awaitable[None]]
    send_now: SendNow
    count_cut: Callable[[], None]

    @classmethod
    def of(cls, scope: HTTPScope | WebsocketScope) -> Exchange:
        return cast("dict[str, Exchange]", scope["extensions"])[_EXTENSION]


class Inbox:
    """A bounded queue of ASGI events for the application. The disconnect event is last, and repeats."""

    def __init__(self) -> None:
        # hypercorn has a queue of ten messages. If the application answers without reading the body, that
        # queue stays full. Then the message that the client has gone does not fit, and server and application
        # wait for each other forever. This queue always accepts that message.
        self._events: deque[ASGIReceiveEvent] = deque()
        self._bytes = 0
        self._ended = False
        self._putting = trio.lowlevel.ParkingLot()
        self._receiving = trio.lowlevel.ParkingLot()

    async def put(self, event: ASGIReceiveEvent) -> None:
        """Append first, then wait while the queue is full."""
        if self._ended:
            return
        self._events.append(event)
        self._bytes += _payload_bytes(event)
        self._ended = event["type"] in ("http.disconnect", "websocket.disconnect")
        self._receiving.unpark()
        if self._ended:
            self._putting.unpark_all()
        while not self._ended and (self._bytes > INBOX_BYTES_MAX or len(self._events) > INBOX_EVENTS_MAX):
            await self._putting.park()

    async def receive(self) -> ASGIReceiveEvent:
        while not self._events:
            await self._receiving.park()
        if self._ended and len(self._events) == 1:
            await trio.lowlevel.checkpoint()  # an application may call this in a loop
            return self._events[0]
        event = self._events.popleft()
        self._bytes -= _payload_bytes(event)
        self._putting.unpark()
        return event


def _payload_bytes(event: ASGIReceiveEvent) -> int:
    if event["type"] == "http.request":
        return len(event["body"])
    if event["type"] == "websocket.receive":
        return len(event["bytes"] or event["text"] or b"")
    return 0


class ConnectionTasks(TaskGroup):
    """The request tasks of one connection. See `Exchange` for the arguments."""

    def __init__(
        self,
        state: ServerState,
        is_over: Callable[[], bool],
        send_continue: Callable[[], Awaitable[None]],
        send_now: SendNow,
        count_cut: Callable[[], None],
    ) -> None:
        super().__init__()
        self._state = state
        self._is_over = is_over
        self._send_continue = send_continue
        self._send_now = send_now
        self._count_cut = count_cut

    async def spawn_app(
        self,
        app: AppWrapper,
        config: Config,
        scope: Scope,
        send: Callable[[ASGISendEvent | None], Awaitable[None]],
    ) -> Callable[[ASGIReceiveEvent], Awaitable[None]]:
        inbox = Inbox()
        extensions = cast("dict[str, dict[str, object]]", scope)["extensions"]
        extensions[_EXTENSION] = Exchange(
            self._state, inbox.receive, self._is_over, self._send_continue, self._send_now, self._count_cut
        )
        assert self._nursery is not None  # the connection enters the task group before it reads
        self._nursery.start_soon(_run_app, self._state.access.grant_watcher, app, scope, inbox.receive, send)
        return inbox.put


async def _run_app(
    grant_watcher: GrantWatcher,
    app: AppWrapper,
    scope: Scope,
    receive: ASGIReceiveCallable,
    send: Callable[[ASGISendEvent | None], Awaitable[None]],
) -> None:
    try:
        with trio.CancelScope() as granted, grant_watcher.tie(current_grant(), granted):
            await app(scope, receive, send, trio.to_thread.run_sync, trio.from_thread.run)
        if granted.cancelled_caught:
            with trio.move_on_after(LAST_ANSWER_S):
                await send(_GRANT_ENDED)
    except* Exception as failed:  # a bug in a handler ends its request, not the connection
        log_failure("request handler failed", failed)
    finally:
        await send(None)


def log_failure(event: str, error: BaseException) -> None:
    """Log the type and place of an exception. Its text may quote a record."""
    leaf = error
    while isinstance(leaf, BaseExceptionGroup):
        leaf = cast("BaseExceptionGroup[BaseException]", leaf).exceptions[0]
    step = leaf.__traceback__
    while step is not None and step.tb_next is not None:
        step = step.tb_next
    place = f"{step.tb_frame.f_code.co_qualname}:{step.tb_lineno}" if step is not None else ""
    _log.warning(event, error=type(leaf).__qualname__, place=place)


class GuardedHTTPStream(HTTPStream):
    app_put: Callable[[ASGIReceiveEvent], Awaitable[None]]

    async def app_send(self, message: ASGISendEvent | None) -> None:
        if message is _GRANT_ENDED:  # a response that has begun stays incomplete
            if not self.closed and self.state is ASGIHTTPState.REQUEST:
                await (
                    Exchange.of(self.scope)
                    .state.refuse(ended(), self.scope["path"])
                    .send_to(super().app_send)
                )
        elif message is FLUSH and not self.closed:
            await self.send(Data(stream_id=self.stream_id, data=b""))
        elif not self.closed:
            if message is None and self.state is ASGIHTTPState.REQUEST:
                # Otherwise hypercorn would send a 500 without a text.
                await self._send_failure()
            await super().app_send(message)
        # The request is over. hypercorn would pass the message to h11, which would raise.
        elif message is not None:
            await trio.lowlevel.checkpoint()

    async def _send_failure(self) -> None:
        """Respond for a handler that failed or was cancelled."""
        problem = Problem("internal", "the node failed to answer this request; its log has the details")
        if trio.current_effective_deadline() == -math.inf:
            problem = Problem(
                "timeout", "the answer was not ready in time; the node may have done what you asked for"
            )
        with trio.move_on_after(LAST_ANSWER_S, shield=True):
            state = Exchange.of(self.scope).state
            await state.refuse(problem, self.scope["path"]).send_to(super().app_send)

    async def hang_up(self, cut: bool) -> None:
        """Report the client's EOF; it may still read. `cut`: it did not read, or has vanished."""
        if not self.closed:
            message = {"type": "http.disconnect", "reason": CUT if cut else ""}
            await self.app_put(cast("ASGIReceiveEvent", message))


# An ASGI event of our own. The application sets its `done` when it reads it.
CATCH_UP = "websocket.catch_up"

LONG_MESSAGE_CHARS = 8 * 1024  # no shorter text makes a record that needs a handoff
CATCH_UP_S_MAX = 10.0


class GuardedWSStream(WSStream):
    app_put: Callable[[ASGIReceiveEvent], Awaitable[None]] | None
    _over: trio.Event
    _held: HeldMessages | None = None
    # A route may override the server's interval when it accepts.
    _ping_interval_s: float | None = None
    # Anything, since the last ping.
    _received = True
    # Exists once a long message has arrived. Set when the application has handled all messages, or ended.
    _caught_up: trio.Event | None = None

    @property
    def is_open(self) -> bool:
        """Valid only after the WebSocket was accepted."""
        return not self.closed and self.connection.state is ConnectionState.OPEN

    async def app_send(self, message: ASGISendEvent | None) -> None:
        if message is _GRANT_ENDED:
            await self._close_for_grant()
            return
        if message is None:
            self._hold(0)
        if message is None and self._caught_up is not None:
            self._caught_up.set()
        # Many clients are sent the same frames, so these are encoded only once (api/feeds/encodings.py).
        frames = cast("dict[str, bytes]", message or {}).get("frames")
        # In hypercorn, an application that sends to a closed WebSocket in a loop freezes the whole process.
        # So let other tasks run here.
        if self.closed or (frames is not None and not self.is_open):
            if message is not None:
                await trio.lowlevel.checkpoint()
        elif frames is not None:
            await self.send(Data(stream_id=self.stream_id, data=frames))
        elif message is not None and "drop" in message:
            await self._end()
        else:
            if message is not None and message["type"] == "websocket.accept":
                self._ping_interval_s = cast("dict[str, float]", message).get("ping_interval_s")
            await super().app_send(message)

    async def handle(self, event: Event) -> None:
        if isinstance(event, Request):
            self._over = trio.Event()
            await super().handle(event)
        elif isinstance(event, StreamClosed) or self.closed:
            self._hold(0)
            await super().handle(event)
            self._over.set()
        elif self.handshake.accepted:
            self._received = True
            await super().handle(event)
            self._received = True  # The time that the application took is not the client's silence.
        else:
            await self._refuse_early_data()

    async def hang_up(self, cut: bool) -> None:
        """Close after the client's EOF. `cut`: it did not read, or has vanished."""
        if cut and self.app_put is not None and not self.closed:
            message = {"type": "websocket.disconnect", "code": CloseReason.ABNORMAL_CLOSURE, "reason": CUT}
            await self.app_put(cast("ASGIReceiveEvent", message))
        await self.handle(StreamClosed(stream_id=self.stream_id))

    async def _handle_events(self) -> None:
        # If the client breaks the protocol, hypercorn closes the connection without the reason that RFC 6455
        # section 7.1.7 requires. After a message that is too large, it waits forever.
        buffer: Any = self.buffer  # hypercorn has no types for its buffer
        for event in self.connection.events():
            closing = event if isinstance(event, CloseConnection) else None
            if isinstance(event, Ping):
                await self._send_wsproto_event(event.response())
            elif isinstance(event, Message):
                try:
                    buffer.extend(event)
                except FrameTooLargeError:
                    closing = CloseConnection(CloseReason.MESSAGE_TOO_BIG)
                else:
                    if not self._hold(buffer.length):
                        closing = CloseConnection(CloseReason.TRY_AGAIN_LATER)
                    elif event.message_finished and self.app_put is not None:
                        message = buffer.to_message()
                        buffer.clear()
                        if len(message["text"] or message["bytes"] or "") > LONG_MESSAGE_CHARS:
                            self._caught_up = self._caught_up or trio.Event()
                        await self.app_put(message)
                        self._hold(0)
            if closing is event and self._caught_up is not None and self.app_put is not None:
                # At `/websocket` the answer to a close is the only sign of success that a publisher gets.
                with trio.move_on_after(CATCH_UP_S_MAX):
                    await self.app_put(cast("ASGIReceiveEvent", {"type": CATCH_UP, "done": self._caught_up}))
                    await self._caught_up.wait()
            if closing is not None:
                buffer.clear()
                await self._send_wsproto_event(closing)
                await self._end()
                return

    def _hold(self, size: int) -> bool:
        if size and self._held is None:
            client = self.scope["client"]
            self._held = HeldMessages(Exchange.of(self.scope).state, client[0] if client else "")
        return self._held is None or self._held.resize(size)

    async def _refuse_early_data(self) -> None:
        """Answer 400 to a client that sends data before its WebSocket is open (RFC 6455 section 4.1)."""
        # hypercorn does not tell the application, which may be sending its own answer at the same time.
        is_unanswered = self.state is ASGIWebsocketState.HANDSHAKE
        await self.handle(StreamClosed(stream_id=self.stream_id))  # ignore the application's answer
        if is_unanswered:
            await self._send_error_response(400)
        await self._end()

    async def _close_for_grant(self) -> None:
        if self.closed:
            return
        if self.state is ASGIWebsocketState.HANDSHAKE:
            await self._send_error_response(401)
        elif self.is_open:
            reason = "the token was revoked or has expired"
            await self._send_wsproto_event(CloseConnection(CloseReason.POLICY_VIOLATION, reason))
        self.state = ASGIWebsocketState.CLOSED
        await self._end()

    async def _end(self) -> None:
        await self.send(StreamClosed(stream_id=self.stream_id))

    async def _send_pings(self) -> None:
        """Send pings, and close the WebSocket if a half-received message stalls between two of them.

        No pong is required, because a ping waits behind the backlog of a slow reader. If the client has
        vanished, the ping stays unacknowledged, and TCP ends the connection after `vanished_timeout_s`.
        """
        interval_s = self._ping_interval_s or self.config.websocket_ping_interval or math.inf
        self._received = True
        while True:
            with trio.move_on_after(interval_s):
                await self._over.wait()
            if not self._received:
                # A node that was frozen can notice its deadlines before it notices its sockets. The reading
                # task runs in the next pass of the event loop, but not always before this one.
                await trio.lowlevel.checkpoint()
                await trio.lowlevel.checkpoint()
            if self.closed:
                return
            # While a busy application keeps the server from reading, the buffer is empty.
            if self.buffer.length and not self._received:
                Exchange.of(self.scope).count_cut()
                await self._end()
                return
            self._received = False
            await self._send_wsproto_event(Ping())
