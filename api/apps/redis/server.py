"""The Redis listener and its connections, which count against the same limits as HTTP's."""

import math
import socket
import ssl
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from typing import Final

import trio

from api.access.rates import is_own_machine
from api.access.unencrypted import CAME_PLAIN
from api.apps.redis.channels import SubscriberCounts
from api.apps.redis.chunks import ChunkReader
from api.apps.redis.resp import COMMAND_BYTES_MAX, CommandReader, RespError, Words, error
from api.apps.redis.session import TURN_S, RedisSession
from api.errors import Problem, unreadable
from api.feeds.hub import Feeds, Reader
from api.http.connection import RECEIVE_BYTES_MAX, WRITE_BYTES
from api.http.exchange import log_failure
from api.http.send_budget import SMALL_BYTES_MAX
from api.http.server import listen_for_clients, serve_until
from api.http.state import CURRENT_SLOT, ClientSlot, ServerState
from api.http.tls import ClientTls, begins_with_tls
from api.publish import SLICE_LINES
from cluster.address import unmapped
from cluster.links.encryption import TlsError
from cluster.system import tune
from node.apps.time_slices import TimeSlices
from node.core import StoreUnreadable

# The time to log in, if both reading and posting need credentials. After that, a client may idle forever.
LOGIN_S: Final = 60.0

_GONE = (trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError, OSError)


async def serve_redis(
    feeds: Feeds,
    state: ServerState,
    bind: str,
    tls: Callable[[], ssl.SSLContext] | None,
    shutdown: Callable[[], Awaitable[None]] = trio.sleep_forever,
    *,
    task_status: trio.TaskStatus[int],
) -> None:
    """Serve until `shutdown` returns, and the commands that have begun are answered.

    Reports the port through `task_status`. Raises OSError if binding fails.
    """
    subscribers, chunks = SubscriberCounts(), ChunkReader(feeds.node)

    async def accept(stream: trio.SocketStream) -> None:
        try:
            address = unmapped(stream.socket.getpeername()[0])
            slot = ClientSlot(state, address, may_be_proxy=False)
            if await slot.open():
                CURRENT_SLOT.set(slot)
                session = RedisSession(feeds, state.access, subscribers, chunks, address)
                try:
                    secure = await _secured(stream, tls, state, may_idle=session.has_access)
                    is_here = is_own_machine(address) or address == unmapped(stream.socket.getsockname()[0])
                    CAME_PLAIN.set(not (secure or is_here))
                    await _Connection(stream, secure or stream, session, state).run()
                finally:
                    slot.close()
        except* _GONE:
            pass
        except* Exception as failed:  # a bug ends only this connection
            state.statistics.connections_failed += 1
            log_failure("client connection failed", failed)

    with listen_for_clients(bind, state.limits) as listener:
        # An idle client sends nothing, so only TCP can notice that its machine is gone.
        tune(listener, socket.SOL_SOCKET, "SO_KEEPALIVE", 1)
        tune(listener, socket.IPPROTO_TCP, "TCP_KEEPIDLE", 60)
        tune(listener, socket.IPPROTO_TCP, "TCP_KEEPALIVE", 60)  # its name on macOS
        task_status.started(listener.getsockname()[1])
        await serve_until(shutdown, listener, accept, state)


class _TlsStream:
    """A client's TLS, with the handshake in the first read. trio's `SSLStream` is a reference cycle."""

    def __init__(self, transport: trio.SocketStream, context: ssl.SSLContext) -> None:
        self._transport = transport
        self._tls = ClientTls(transport, context)
        self._is_new = True

    async def receive_some(self, bytes_max: int) -> bytes:
        """Return b"" at the end of the input, and if the handshake fails."""
        is_first, self._is_new = self._is_new, False
        if is_first and not await self._tls.handshake():
            return b""
        try:
            return await self._tls.receive(bytes_max, expected=is_first)
        except TlsError as failed:
            raise trio.BrokenResourceError from failed

    async def send_all(self, data: bytearray) -> None:
        await self._transport.send_all(self._tls.seal(memoryview(data)))


async def _secured(
    stream: trio.SocketStream, tls: Callable[[], ssl.SSLContext] | None, state: ServerState, *, may_idle: bool
) -> _TlsStream | None:
    """Return None for a client without TLS."""
    if tls is None:
        return None
    with trio.fail_after(math.inf if may_idle else LOGIN_S) as scope, state.while_idle(scope):
        if state.also_plain and not await begins_with_tls(stream):
            return None
    return _TlsStream(stream, tls())


class _Connection:
    def __init__(
        self,
        transport: trio.SocketStream,
        stream: trio.SocketStream | _TlsStream,
        session: RedisSession,
        state: ServerState,
    ) -> None:
        self._transport = transport
        self._stream = stream
        self._session = session
        self._state = state
        self._commands = CommandReader()
        self._reserved = 0
        self._output = bytearray()
        self._send_lock = trio.Lock()  # so that no message overtakes the confirmation of its subscription
        self._login_s = trio.current_time() + LOGIN_S
        self._cut = False
        self._malformed: RespError | None = None

    async def run(self) -> None:
        try:
            with self._session.granted:
                async with trio.open_nursery() as nursery:
                    # An exception that cancels a nursery's other task ends up in a reference cycle.
                    with suppress(*_GONE):
                        try:
                            await self._answer(nursery)
                        except (RespError, Problem) as refusal:
                            await self._refuse(str(refusal))
                    nursery.cancel_scope.cancel()
                if self._state.context.terminated.is_set():
                    await self._hang_up()
        except* StoreUnreadable as failed:
            await self._refuse(str(unreadable(failed)))
        finally:
            self._state.release_body(self._reserved, self._session.address)
            self._session.close(cut=self._cut)
            self._malformed = None  # Its traceback refers to this object, which makes a cycle.

    async def _answer(self, nursery: trio.Nursery) -> None:
        session = self._session
        while not session.ended and (commands := await self._receive()):
            followed = session.reader
            async with self._send_lock, aclosing(session.answers(commands)) as answers:
                slices = TimeSlices(TURN_S)
                async for answer in answers:
                    await self._write(answer)
                    await slices.checkpoint()
                await self._flush()
            if session.reader is not None and followed is None:
                nursery.start_soon(self._follow, session.reader, nursery.cancel_scope)
            del commands  # a retracted text must not stay in memory

    async def _receive(self) -> list[Words]:
        """Return the next commands. Return `[]` at EOF, at a time limit, and when the server stops."""
        commands: list[Words] = []
        deadline = math.inf if self._session.has_access else self._login_s
        with trio.move_on_at(deadline) as scope, self._state.while_idle(scope):
            while not self._state.context.terminated.is_set():
                if commands := self._parsed():
                    break
                held = self._session.held_bytes(self._commands.held_bytes)
                self._state.reserve_body(held - self._reserved, self._session.address)
                self._reserved = held
                if self._reserved:
                    scope.deadline = min(
                        scope.deadline, trio.current_time() + self._state.limits.body_timeout_s
                    )
                if not (data := await self._stream.receive_some(RECEIVE_BYTES_MAX)):
                    break
                self._commands.feed(data)
        return commands

    def _parsed(self) -> list[Words]:
        """Return the commands that have arrived. A malformed one raises only after those before it."""
        commands: list[Words] = []
        if self._malformed is None:
            try:
                while len(commands) < SLICE_LINES and (words := self._commands.next_command()) is not None:
                    commands.append(words)
            except RespError as malformed:
                self._malformed = malformed
        if self._malformed is not None and not commands:
            raise self._malformed
        return commands

    async def _follow(self, reader: Reader, connection: trio.CancelScope) -> None:
        with suppress(*_GONE):
            while True:
                reader.reset_wakeup()
                await (self._send_messages(reader) if self._session.is_behind else reader.wait_for_wakeup())
        connection.cancel()

    async def _send_messages(self, reader: Reader) -> None:
        async with self._send_lock:
            size, messages = self._session.messages()
            if size > SMALL_BYTES_MAX:
                await reader.feeds.send_budget.wait(reader.address)
            reader.hold(min(size, COMMAND_BYTES_MAX))  # one message at a time is in memory
            for message in messages:  # This is `_write`, without the cost of a coroutine for each message.
                self._output += message
                if len(self._output) >= WRITE_BYTES:
                    await self._flush()
            await self._flush()
            reader.release()

    async def _refuse(self, why: str) -> None:
        """Send a final error."""
        async with self._send_lock:
            await self._write(self._session.logged(error(why)))
            await self._flush()
            await self._hang_up()

    async def _hang_up(self) -> None:
        """Half-close the connection, then drain the input for up to a second.

        Closing with unread input would reset the connection, and the client might never see the last replies.
        """
        with trio.move_on_after(1), suppress(*_GONE):
            await self._transport.send_eof()
            while await self._transport.receive_some(RECEIVE_BYTES_MAX):
                pass

    async def _write(self, data: bytes) -> None:
        self._output += data
        if len(self._output) >= WRITE_BYTES:
            await self._flush()

    async def _flush(self) -> None:
        while part := self._output[:WRITE_BYTES]:
            del self._output[:WRITE_BYTES]
            try:
                with trio.fail_after(self._state.limits.write_timeout_s):
                    await self._stream.send_all(part)
            except trio.TooSlowError:
                self._cut = True
                raise
