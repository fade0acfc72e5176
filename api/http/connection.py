"""Serve one TCP connection, from accept to close. An error ends only this connection.

One task reads. It answers small posts itself (`fast_path`) and feeds the rest to `GuardedH11`, which starts a
task for each request. Two cancel scopes carry the timeouts, so that no request needs a timer task: each phase
(head, keep-alive, drain) moves the deadline of `_reading`, and `_all_tasks` ends the work for a client that
has gone. The TLS handshake and each write have timeouts of their own.

A request that runs must get its answer, so none begins while `_reading` is cancelled. A deadline or a stop
can come in the same pass of the event loop as a request, and a cancellation cannot be undone. So the bytes
wait in `_bytes_at_deadline` for a new `_reading`. At a stop they are dropped instead, and the client can
repeat its request.

With TLS, sealed bytes must leave whole and in order. So a piece is sealed only just before it is written:
while `_sealed` is empty, and no other task holds `_sending`. A write that fails or is cancelled halfway
resets the connection.
"""

import errno
import math
import re
import ssl
from collections.abc import Awaitable
from contextlib import suppress
from typing import Any, Final

import trio
from hypercorn.events import Closed, Event, RawData, Updated
from hypercorn.typing import AppWrapper

from api.http.connection_slots import Phase
from api.http.exchange import ConnectionTasks, log_failure
from api.http.fast_path import answer_small, parse_post
from api.http.http1 import GuardedH11
from api.http.state import CURRENT_SLOT, ClientSlot, ServerState
from api.http.tls import ClientTls, begins_with_tls
from cluster.address import unmapped
from cluster.links.encryption import TlsError
from cluster.links.transport import receive_some, reset_on_close, send_now

RECEIVE_BYTES_MAX: Final = 64 * 1024

# A client that sends faster than it reads leaves one read in memory. So on a node with more subscribers than
# `requests_max`, theirs are smaller.
CROWD_RECEIVE_BYTES_MAX: Final = 8 * 1024

# For a large upload. Each read costs a turn of the event loop in two tasks.
UPLOAD_RECEIVE_BYTES_MAX: Final = 1024 * 1024

# How long the fast path waits for all packets of a body. A slower one goes to h11, and its time limits.
FAST_WAIT_S: Final = 0.05

# The time limit for bytes that have arrived together with a deadline. Any progress replaces it by another.
LATE_S: Final = 0.05

# `write_timeout_s` applies to each piece of this size. Only one piece at a time has a sealed copy.
WRITE_BYTES: Final = 64 * 1024

# The errors of a connection on which TCP has given up. If a router or ARP has reported the client as
# unreachable meanwhile, the kernel gives that reason instead of the timeout.
_VANISHED_ERRNOS: Final = (errno.ETIMEDOUT, errno.EHOSTUNREACH, errno.ENETUNREACH)

# The Python client sends this header with each request.
_PREFERS_HEALTH: Final = re.compile(rb"\r\nprefer: [^\r]{0,100}health\r\n")


class ClientConnection:
    """One client's HTTP connection. Call `run` only once."""

    def __init__(
        self, state: ServerState, app: AppWrapper, tls: ssl.SSLContext | None, transport: trio.SocketStream
    ) -> None:
        self._state = state
        self._limits = state.limits
        self._app = app
        self._transport = transport
        self._tls_context = tls
        self._tls: ClientTls | None = None
        self._silent_s = 0.0  # before the first byte, on a port with both schemes
        self._http: GuardedH11
        self._reading = trio.CancelScope()
        self._all_tasks = trio.CancelScope()
        self._sending = trio.Lock()
        self._idle = True
        self._client_ended = False
        self._may_write_now = False
        self._was_cut = False
        self._slot: ClientSlot
        self._unsent = b""  # what `_send_now` has left for the next write
        self._sealed = b""  # what `_write_now` has sealed and not written; it goes before all other bytes
        self._bytes_at_deadline = b""
        self._linger_s = 0.0
        self._accepted_s = trio.current_time()

    async def run(self) -> None:
        try:
            client = _host_and_port(self._transport.socket.getpeername())
        except OSError:
            return  # the client has reset the connection already
        self._slot = ClientSlot(self._state, client[0])
        if not await self._slot.open():
            return
        CURRENT_SLOT.set(self._slot)
        try:
            if await self._handshake():
                await self._serve(client)
        except* Exception as failed:  # any error ends only this connection
            self._state.statistics.connections_failed += 1
            log_failure("client connection failed", failed)
        finally:
            self._state.idle.discard(self._reading)
            self._transport.socket.close()
            self._slot.close()
            # Break the reference cycles, or the TLS state and the headers would wait for a full collection.
            if hasattr(self, "_http"):
                self._http.stream = None
                del self._http

    async def _handshake(self) -> bool:
        """Return False if the TLS handshake fails or times out."""
        if self._tls_context is None:
            return True
        if self._state.also_plain and not (is_tls := await self._begins_with_tls()):
            return is_tls is not None
        self._tls = ClientTls(self._transport, self._tls_context)
        with trio.move_on_after(self._limits.handshake_timeout_s):
            succeeded = await self._tls.handshake()
            if not succeeded:
                self._state.statistics.handshakes_failed += 1
            return succeeded
        self._count_cut(True)
        return False

    async def _begins_with_tls(self) -> bool | None:
        """Return None if the client stays silent for as long as a head may take, or the server stops."""
        is_stopping, start_s = self._state.context.terminated.is_set, trio.current_time()
        with trio.move_on_after(self._limits.head_timeout_s) as waiting, self._state.while_idle(waiting):
            is_tls = await begins_with_tls(self._transport)
            self._silent_s = 0.0 if is_tls else trio.current_time() - start_s
            return is_tls
        self._count_cut(not is_stopping())
        return None

    async def _serve(self, client: tuple[str, int]) -> None:
        is_https, server = self._tls is not None, _host_and_port(self._transport.socket.getsockname())
        self._slot.sender.connected(server[0], is_tls=is_https)
        tasks = ConnectionTasks(
            self._state,
            lambda: self._http.finished,
            lambda: self._http.send_continue(),
            self._send_now,
            lambda: self._count_cut(True),
        )
        with self._all_tasks:
            async with tasks:
                self._http = GuardedH11(
                    state=self._state,
                    app=self._app,
                    tasks=tasks,
                    is_https=is_https,
                    client=client,
                    server=server,
                    send=self._handle,
                    slot=self._slot,
                )
                self._keep_while_unused()
                await self._read()
        self._count_cut(self._all_tasks.cancelled_caught)

    async def _handle(self, event: Event) -> None:
        if isinstance(event, RawData):
            await self._write(event.data)
        elif isinstance(event, Closed):
            await self._finish()
        elif isinstance(event, Updated):
            self._set_idle(event.idle)
            if event.idle:
                self._slot.end_request()

    def _set_idle(self, idle: bool) -> None:
        """Start or stop the keep-alive timeout."""
        self._idle = idle
        if idle:
            now_s, limits = trio.current_time(), self._limits
            # A connection that expects a request does not yield its slot, so it must not stay long.
            idle_s = limits.head_timeout_s if self._slot.expects_request else limits.keep_alive_timeout_s
            self._reading.deadline = now_s + idle_s
            self._state.idle.add(self._reading)
            self._slot.offer(self, now_s)
        else:
            self._reading.deadline = math.inf
            self._state.idle.discard(self._reading)
            self._slot.withdraw()

    def _keep_while_unused(self) -> None:
        """Let the connection yield like an idle one until its first request. Pools open spare ones.

        Its wait for a slot counts as idle time, unless the client has sent something, or had to wait for TLS.
        """
        was_silent = self._tls is None and not self._transport.socket.is_readable()
        self._slot.offer(self, self._accepted_s if was_silent else trio.current_time())

    def is_unused(self) -> bool:
        """Return False if a request has begun to arrive."""
        if self._http.finished:  # Unless it drains, it is about to end anyway.
            return self._reading.cancel_called
        return self._http.between_requests and not self._transport.socket.is_readable()

    def end_unused(self) -> None:
        """End the connection to make room for another."""
        self._http.finished = True  # A request that arrives now is not run, so its client can repeat it.
        self._reading.cancel()

    async def _read(self) -> None:
        """Read requests until the client stops sending, then set a deadline for the remaining responses."""
        limits, is_stopping = self._limits, self._state.context.terminated.is_set
        self._reading.deadline = trio.current_time() + limits.head_timeout_s - self._silent_s
        self._idle = False  # the deadline for the first request is already set
        while True:
            may_still_read = False
            with self._reading, self._state.while_idle(self._reading):
                may_still_read = await self._read_requests()
                await self._drain()
            if self._http.finished or is_stopping() or not await self._has_bytes_at_deadline():
                break
            self._reading = trio.move_on_after(LATE_S)
        self._client_ended = True
        if self._reading.cancelled_caught and not (self._idle or self._http.finished or is_stopping()):
            self._count_cut(True)
        self._linger_s = limits.half_closed_timeout_s if may_still_read else limits.linger_timeout_s
        self._all_tasks.deadline = trio.current_time() + self._linger_s
        await self._http.hang_up()

    async def _has_bytes_at_deadline(self) -> bool:
        """Return whether bytes arrived as `_reading` timed out. They are then in `_bytes_at_deadline`."""
        if self._reading.cancelled_caught and not self._bytes_at_deadline:
            # A node that was frozen can notice its deadlines before it notices its sockets.
            with (
                trio.move_on_after(0),
                suppress(trio.BrokenResourceError, trio.ClosedResourceError, TlsError),
            ):
                self._bytes_at_deadline = await self._receive(RECEIVE_BYTES_MAX, expected=True)
        return bool(self._bytes_at_deadline)

    async def _read_requests(self) -> bool:
        """Return whether the client may still be waiting for a response."""
        is_first = not self._reading.cancel_called
        while True:
            try:
                data = self._bytes_at_deadline or await self._receive(
                    self._receive_bytes(), expected=is_first
                )
                self._bytes_at_deadline, self._may_write_now, is_first = b"", True, False
                if self._reading.cancel_called:
                    self._bytes_at_deadline = data
                    return False
                if data and self._http.between_requests and not self._http.finished:
                    self._slot.repeats_requests = _PREFERS_HEALTH.search(data) is not None
                    if self._slot.phase is not Phase.ACTIVE and not await self._resume():
                        return False
                    if self._is_abandoned():
                        return False
                    data = await self._answer_posts(data)
                    if not (data or self._http.finished):
                        continue
            except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
                self._count_if_vanished(error)
                return False
            except TlsError:
                self._reset()
                return False
            if self._http.finished:
                return False  # this data came after the last response
            if self._idle and data:
                self._idle = False
                self._reading.deadline = trio.current_time() + self._limits.head_timeout_s
            await self._http.handle(RawData(data))
            if not data:
                return self._http.answering
            del data  # while we wait for more, do not keep a text that may be retracted

    async def _resume(self) -> bool:
        """Wait for a slot, within the time limit of `resume`. Nothing may cancel `_reading` meanwhile."""
        self._set_idle(False)
        has_slot = await self._slot.resume()
        self._set_idle(True)
        return has_slot

    def _receive(self, bytes_max: int, *, expected: bool = False) -> Awaitable[bytes]:
        if self._tls is None:
            return receive_some(self._transport, bytes_max, expected=expected)
        return self._tls.receive(bytes_max, expected=expected)

    def _is_abandoned(self) -> bool:
        """Return whether the Python client has taken this request to another node while this one was frozen.

        It then resets the connection. Other clients may reset it and still expect their request to run.
        """
        if not self._slot.repeats_requests:
            return False
        try:
            self._transport.socket.getpeername()
        except OSError:
            return True
        return False

    def _receive_bytes(self) -> int:
        if self._http.is_in_large_upload:
            return UPLOAD_RECEIVE_BYTES_MAX
        is_crowd = self._state.statistics.connections_subscribed > (self._limits.requests_max or 0)
        is_subscribed = self._slot.phase is Phase.SUBSCRIBED
        return CROWD_RECEIVE_BYTES_MAX if is_subscribed and is_crowd else RECEIVE_BYTES_MAX

    async def _answer_posts(self, data: bytes) -> bytes:
        """Answer leading posts on the fast path, and return the bytes that are left for h11."""
        while data and not self._http.finished and (post := parse_post(self._state, data)):
            self._set_idle(False)
            if len(data) < post.end:
                data = await self._receive_until(data, post.end)
                if len(data) < post.end:
                    break
            sent = await answer_small(self._state, post, data[post.start : post.end], self._slot, self._http)
            if sent is None:
                break
            await self._write(sent)
            data = data[post.end :]
            self._set_idle(True)
            if post.closes or self._state.context.terminated.is_set():
                await self._finish()
        return data

    async def _receive_until(self, data: bytes, size: int) -> bytes:
        """Extend `data` until it has `size` bytes, the input ends, or `FAST_WAIT_S` is over."""
        with trio.move_on_after(FAST_WAIT_S):
            while len(data) < size and (more := await self._receive(RECEIVE_BYTES_MAX)):
                data += more
        return data

    async def _drain(self) -> None:
        # Unread data makes the kernel reset the connection, and the client could lose the last
        # response (RFC 9112 section 9.6).
        drained = 0
        while self._http.finished and drained <= self._limits.drain_bytes_max:
            try:
                data = await self._transport.receive_some(RECEIVE_BYTES_MAX)  # no need to decrypt it
            except trio.BrokenResourceError, trio.ClosedResourceError:
                return
            if not data:
                return
            drained += len(data)

    def _count_cut(self, is_cut: bool) -> None:
        """Count a timeout at most once for each connection."""
        if is_cut and not self._was_cut:
            self._state.statistics.connections_cut += 1
            self._was_cut = True

    def _count_if_vanished(self, error: Exception) -> None:
        """Count a failed read or write as a cut if its cause is `vanished_timeout_s`."""
        if isinstance(error.__cause__, OSError) and error.__cause__.errno in _VANISHED_ERRNOS:
            self._count_cut(True)
            self._http.cut = True

    async def _finish(self) -> None:
        """Half-close the connection, and start the drain."""
        if self._http.finished:
            return
        self._http.finished = True
        if self._slot.is_leaving and self._http.is_read_whole and not self._transport.socket.is_readable():
            self._reading.cancel()  # There is nothing to drain, and some programs never close their end.
            return
        drain_s = 0.0 if self._client_ended else self._limits.linger_timeout_s
        self._reading.deadline = trio.current_time() + drain_s
        async with self._sending:
            try:
                await self._transport.send_eof()
            except trio.BrokenResourceError, trio.ClosedResourceError:
                self._reading.cancel()

    async def _write(self, data: bytes) -> None:
        """Reset the connection if the write fails."""
        # Never raise an exception here: ASGI does not allow that.
        data, self._unsent = self._unsent + data, b""
        # Most responses fit into the socket's buffer. To prepare for waiting (time limit, lock, task switch)
        # takes 30 µs of CPU time, which a direct write saves. Only one is allowed after each read. Otherwise
        # an application that writes in a loop would never let other tasks run.
        written = 0
        if data and self._may_write_now and not self._sending.locked():
            self._may_write_now, written = False, self._write_now(data)
        sent = True
        if written < len(data) or self._sealed:
            sent = await self._write_rest(memoryview(data)[written:])
        if self._client_ended and sent:  # the client has stopped sending, but still reads
            self._all_tasks.deadline = trio.current_time() + self._linger_s

    def _send_now(self, data: bytes) -> bool:
        """Write a part of a feed without waiting. Return False if some is left for the next write."""
        data = self._http.framed(data)
        written = 0 if self._unsent or self._sending.locked() else self._write_now(data)
        self._unsent += data[written:]
        return not (self._unsent or self._sealed)

    def _write_now(self, data: bytes) -> int:
        """Write without waiting, and return how many bytes of `data` are written or wait in `_sealed`."""
        if self._tls is None:
            return send_now(self._transport, data)
        if self._sealed:
            return 0
        piece = data[:WRITE_BYTES]
        sealed = self._tls.seal(piece)
        self._sealed = sealed[send_now(self._transport, sealed) :]
        return len(piece)

    async def _write_rest(self, rest: memoryview) -> bool:
        """Return False if the write fails."""
        try:
            self._sending.acquire_nowait()  # `acquire` would always switch to another task
        except trio.WouldBlock:
            await self._sending.acquire()
        sent = False
        try:
            if self._sealed:
                with trio.fail_after(self._limits.write_timeout_s):
                    await self._transport.send_all(self._sealed)
                self._sealed = b""
            for start in range(0, len(rest), WRITE_BYTES):
                await self._write_piece(rest[start : start + WRITE_BYTES])
            sent = True
        except trio.TooSlowError:
            self._count_cut(True)
            self._http.cut = True
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            self._count_if_vanished(error)
            await trio.lowlevel.checkpoint()  # a half-closed stream raises without letting other tasks run
        finally:
            if not sent:
                self._reset()
            self._sending.release()
        return sent

    async def _write_piece(self, piece: memoryview) -> None:
        """Write one piece, and let other tasks run. Larger pieces would delay posts beside a download."""
        await trio.lowlevel.checkpoint_if_cancelled()
        data = piece if self._tls is None else self._tls.seal(piece)
        # The timer costs more than the write, so only a write that must wait gets one.
        if (written := send_now(self._transport, data)) < len(data):
            with trio.fail_after(self._limits.write_timeout_s):
                await self._transport.send_all(data[written:])
        else:
            await trio.lowlevel.cancel_shielded_checkpoint()

    def _reset(self) -> None:
        """Close with RST, so that the client learns that its response is incomplete."""
        self._http.finished = True
        self._reading.cancel()
        reset_on_close(self._transport)
        self._transport.socket.close()


def _host_and_port(address: tuple[Any, ...]) -> tuple[str, int]:
    return unmapped(address[0]), address[1]
