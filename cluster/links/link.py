"""One established link: a reader task, and a writer task that drains the outbox.

Only `run` awaits, so a slow peer slows only its own link. While the writer is idle, senders write to the
socket directly. But the writes of a request that waits for peers, and `Confirm`s and `Held`s that follow each
other closely, are left to the writer, which sends them together.
"""

from collections.abc import Awaitable, Callable, Sequence
from math import inf

import trio

from cluster.links.flow_control import ReceiveWindow, SendWindow
from cluster.links.frames import FrameStream, let_others_run
from cluster.links.outbox import Outbox, WriteTurn
from cluster.links.transport import LinkError, reset_on_close, send_now
from cluster.protocol.codec import FrameError, encode
from cluster.protocol.compatibility import may_compress
from cluster.protocol.messages import Ack, Bye, Confirm, Held, Hello, IHave, Message, Ping, Pong, WireRecord
from cluster.protocol.replica import Replica
from eventbus.pacer import BUSY_S
from eventbus.wakeup import Wakeup

# Reading goes on for so long after a failed write: enough for the few megabytes that may have arrived.
LAST_READ_S = 5.0

# A stopping node expects `Want`s for so long after an IHAVE: a few slow round trips.
WANT_AFTER_IHAVE_S = 5.0

BYE_TIMEOUT_S = 1.0


class Link:
    def __init__(
        self,
        connection: FrameStream,
        hello: Hello,
        ours: Hello,
        address: str,
        *,
        dialled: bool,
        replica: Replica,
        key: str = "",
        remote: str = "",
        rtt_s: float = 0.0,
        kernel_rtt_s: float = inf,
    ) -> None:
        self.hello = hello
        self.peer = hello.node_id
        self.ours = ours
        self.address = address
        self.remote = remote  # the other end of the socket, `ip:port`
        self.dialled = dialled
        self.rtt_s = rtt_s  # of the handshake
        self.kernel_rtt_s = kernel_rtt_s
        self.key = key  # the fingerprint of the cluster key that the peer uses; empty if not encrypted
        self.may_compress = may_compress(ours, hello)
        self.outbox = Outbox(replica)
        self.window = SendWindow()
        self._received = ReceiveWindow()
        self.connection = connection
        self._has_work = Wakeup()
        self.is_idle = False  # whether the writer task sleeps, and nothing waits to be sent
        self._unsent = b""  # sealed bytes that are not sent yet; they may begin in the middle of a frame
        self._until_closed = trio.CancelScope()
        self._bye: Bye | None = None
        self._heard_bye = False
        self._drain = False
        self._announced_s = -WANT_AFTER_IHAVE_S  # when we last sent an IHave
        self._confirmation_s = -inf  # when we last sent a Confirm or a Held
        self._last_ping: int | None = None  # the ping that the peer must answer before we send `Bye`

    @property
    def closing(self) -> bool:
        """Whether messages that still arrive must be ignored."""
        return self._bye is not None and self._last_ping is None

    def send(self, message: Message) -> bool:
        """Return False if the outbox is full."""
        queued = self.outbox.send(message)
        if isinstance(message, IHave):
            self._announced_s = trio.current_time()
        elif isinstance(message, (Confirm, Held)):
            now_s = trio.current_time()
            if now_s < self._confirmation_s + BUSY_S:
                self.defer()
            self._confirmation_s = now_s
        if self.is_idle:
            self._write_now(self.outbox.next_write())
        return queued

    def send_all(self, messages: Sequence[Message]) -> bool:
        """Send each message like `send`, but with one write."""
        queued = all(map(self.outbox.send, messages[:-1])) and self.send(messages[-1])
        if self.outbox.queued_bytes:  # one write did not take all
            self._wake_writer()
        return queued

    def push(self, frame: bytes, digests: Sequence[bytes], *, overtakes: bool = False) -> bool:
        """Send an encoded `Push` of these records. Return False if the outbox is full."""
        if self.is_idle:
            self._write_now(frame)
        elif not self.outbox.push(frame, digests, overtakes=overtakes):
            return False
        self.window.pushed(len(digests), len(frame))
        return True

    def defer(self) -> None:
        """Leave the next write to the writer task, so that it also has what other tasks send meanwhile."""
        self._wake_writer()

    def count_admitted(self, records: Sequence[WireRecord]) -> None:
        """Count processed records, and send an `Ack` when one is due."""
        if pushed := self._received.admitted(records):
            self.send(Ack(pushed))

    def serve(self, digests: Sequence[bytes]) -> None:
        self.outbox.serve(digests)
        self._wake_writer()

    def serve_page(self, after: bytes, ahead: int) -> None:
        self.outbox.serve_page(after, ahead)
        self._wake_writer()

    def serve_entries(self, table: str, entries: Sequence[object]) -> None:
        self.outbox.serve_entries(table, entries)
        self._wake_writer()

    def close(self, code: str, reason: str, *, drain: bool = False) -> None:
        """End the link with a `Bye` if possible: at once, or with `drain` after the outbox is sent."""
        self._bye = self._bye or Bye(code, reason)
        self._drain, self._last_ping = drain, None
        self._wake_writer()
        # If closed links waited for slow peers, they would use sockets and memory without any limit.
        if not drain:
            self._until_closed.cancel()

    @property
    def broke(self) -> bool:
        """After `run`: whether the link has ended although neither side has said `Bye`."""
        return self._bye is None and not self._heard_bye

    def leave(self, code: str, reason: str, last: Ping) -> None:
        """Drain and close, because this node stops. After a recent IHAVE, first await the pong to `last`."""
        if self._bye is not None:
            return  # the link is already being closed
        self.close(code, reason, drain=True)
        # A peer answers messages in order. So when it answers the ping, it has requested what it needs of the
        # records that we have just announced.
        if trio.current_time() < self._announced_s + WANT_AFTER_IHAVE_S and self.outbox.send(last):
            self._last_ping = last.seq

    async def run(self, handle: Callable[[Link, list[Message]], Awaitable[None]]) -> str:
        """Run until either side ends the link, and return the reason. Raises FrameError for a protocol
        violation.
        """
        reason = "closed"
        broken: FrameError | None = None
        async with trio.open_nursery() as nursery:

            async def read() -> None:
                nonlocal reason, broken
                try:
                    reason = (await self._read(handle)).reason
                    self._heard_bye = True
                except LinkError as error:
                    reason = self._bye.reason if self._bye else str(error)
                except FrameError as error:
                    broken = error
                nursery.cancel_scope.cancel()

            nursery.start_soon(read)
            with self._until_closed:
                try:
                    await self._write()
                except LinkError as error:
                    reason = str(error)
                    # Messages that the peer sent before it was gone may wait in the socket. Let the reader
                    # handle them.
                    with trio.move_on_after(LAST_READ_S):
                        await trio.sleep_forever()
            reason = self._bye.reason if self._bye else reason
            nursery.cancel_scope.cancel()
        self._say_goodbye_now()
        self.window.progress.notify()
        if broken is not None:
            raise broken
        return reason

    async def _read(self, handle: Callable[[Link, list[Message]], Awaitable[None]]) -> Bye:
        while True:
            messages: list[Message] = []
            last_answered = False
            for message in await self.connection.receive():
                if isinstance(message, Bye):
                    await handle(self, messages)
                    return message
                if not isinstance(message, Ack):
                    messages.append(message)
                    last_answered |= isinstance(message, Pong) and message.seq == self._last_ping
                elif not self.window.acked(message.pushed):
                    raise FrameError(
                        f"the peer says that it received {message.pushed} records, which is impossible; "
                        "upgrade the older node"
                    )
            await handle(self, messages)
            if last_answered:
                self._last_ping = None
                self._wake_writer()

    # Waking nine writer tasks costs more than nine writes. So the writer task only sends what the kernel did
    # not accept at once.
    def _write_now(self, frames: bytes) -> None:
        data = self.connection.seal(frames)
        self._unsent = data[send_now(self.connection.stream, data) :]
        if self._unsent:
            self._wake_writer()

    def _wake_writer(self) -> None:
        self.is_idle = False
        self._has_work.notify()

    # If a write stalls for `WRITE_TIMEOUT_S`, the link ends, because half a frame may be sent.
    async def _write(self) -> None:
        while self._bye is None or self._drain:
            may_gather = self.outbox.write_turn is WriteTurn.RESPONSE or not self.outbox.queued_bytes
            if may_gather and not self._unsent and self.outbox.gather():
                await let_others_run()
                continue
            self._unsent = self._unsent or self.connection.seal(self.outbox.next_write())
            if self._unsent:
                await self.connection.write_sealed(self._unsent)
                self._unsent = b""
                # The kernel takes up to 64 KiB beyond its limit. If we chose the next write before those are
                # sent, an urgent record would wait for both.
                await self.connection.wait_writable()
            elif self._bye is None or self._last_ping is not None:
                self.is_idle = True
                await self._has_work.wait()
                # The link was idle, so what has gathered since may skip the costly wait for the socket.
                if self.outbox.queued_bytes and not self._unsent and self._bye is None:
                    self._write_now(self.outbox.next_write())
            else:
                break
        if self._drain:
            with trio.move_on_after(BYE_TIMEOUT_S):
                await self.connection.write_sealed(self.connection.seal(encode(self._bye)))
                # Wait until the peer closes its end. If we closed the socket while the peer still sends, the
                # kernel would reset the connection and throw away what has not arrived (RFC 9293, 3.6.1).
                await trio.sleep_forever()

    def _say_goodbye_now(self) -> None:
        # Half of another message was sent, so the peer could not read this one.
        if self._unsent:
            reset_on_close(self.connection.stream)
        elif self._bye is not None and not self._drain:
            send_now(self.connection.stream, self.connection.seal(encode(self._bye)))
