"""Simulate TCP connections and the handshake between nodes.

Data on a connection arrives in order or not at all. During a cut all data waits, and TCP sends it again after
the cut. A socket holds at most `SOCKET_BYTES` that the other side has not read. Then the sender has to wait,
and its outbox fills up to its own limits. The handshake has the same steps as cluster/links/handshake.py,
message by message. So a link can be ready on one side only.

A connection through a `Bottleneck` also has a rate and a queue, and its frames arrive in parts. A slow
host (`Host.read_bytes_per_s`) leaves what has arrived in its sockets, and reads from each in turn.
"""

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING

from cluster.links.connector import HANDSHAKE_RTTS
from cluster.links.frames import READ_BYTES
from cluster.links.handshake import HANDSHAKE_TIMEOUT_S, goodbye
from cluster.links.outbox import Outbox
from cluster.membership.clock_disputes import ClockRefusal
from cluster.membership.dial_limits import DIAL_S
from cluster.protocol import engine_io as io
from cluster.protocol.codec import FrameError, FrameReader, encode
from cluster.protocol.compatibility import incompatible
from cluster.protocol.messages import Bye, Hello, Message, Ready
from tests.sim.world import Violation, World

if TYPE_CHECKING:
    from tests.sim.host import Host

# Written but unread bytes: about Linux's default for both socket buffers together.
SOCKET_BYTES = 256 * 1024

# A link has `TCP_NOTSENT_LOWAT`, so a write waits while the kernel holds so much that it has not sent.
UNSENT_BYTES = 16 * 1024

# A slow host reads so much from one socket before it turns to its other sockets and its timers.
SLOW_READ_BYTES = 2 * 1024

RETRANSMIT_S = 0.3
# Real systems take 15 minutes. Nodes close a silent link much earlier, so this only removes forgotten
# connections.
RETRANSMIT_FOR_S = 60.0


def frames(data: bytes) -> Iterator[bytes]:
    at = 0
    while at < len(data):
        end = at + 4 + int.from_bytes(data[at : at + 4], "big")
        yield data[at:end]
        at = end


class Pipe:
    """One direction of a connection. An empty message (b"") means that the connection is closed."""

    def __init__(self, world: World, source: str, target: str, deliver: Callable[[bytes], None]) -> None:
        self.unread_bytes = 0
        self._world = world
        self._way = (source, target)
        self._deliver = deliver
        self._queue: deque[bytes] = deque()
        self._last_s = 0.0
        self._due_s: deque[float] = deque()
        self._blocked_s: float | None = None

    @property
    def is_full(self) -> bool:
        return self.unread_bytes >= SOCKET_BYTES

    def send(self, data: bytes) -> None:
        self.unread_bytes += len(data)
        self._schedule(data, self._world.now_s + self._world.delay())

    def _schedule(self, data: bytes, arrival_s: float) -> None:
        self._last_s = max(arrival_s, self._last_s)
        self._queue.append(data)
        self._due_s.append(self._last_s)
        if len(self._queue) == 1:
            self._world.at(self._last_s, self._arrive)

    def clear(self) -> None:
        """Lose all data on its way, because the sending machine has lost power and cannot send it again."""
        self._queue.clear()
        self._due_s.clear()

    def _arrive(self) -> None:
        if not self._queue:
            return
        now_s = self._world.now_s
        if not self._world.passes(*self._way):
            self._blocked_s = now_s if self._blocked_s is None else self._blocked_s
            if now_s - self._blocked_s < RETRANSMIT_FOR_S:
                self._world.at(now_s + RETRANSMIT_S, self._arrive)
            return
        self._blocked_s = None
        data, _ = self._queue.popleft(), self._due_s.popleft()
        if self._queue:
            self._world.at(self._due_s[0], self._arrive)
        self._deliver(data)


class ThinPipe(Pipe):
    """A pipe through a bottleneck. `on_room` is called when the sender may write again."""

    def __init__(
        self,
        world: World,
        source: str,
        target: str,
        deliver: Callable[[bytes], None],
        on_room: Callable[[], None],
    ) -> None:
        super().__init__(world, source, target, deliver)
        self._bottleneck = world.bottlenecks[source, target]
        self._on_room = on_room
        self._unsent = bytearray()
        self._is_sending = False

    @property
    def is_full(self) -> bool:
        return len(self._unsent) >= UNSENT_BYTES or super().is_full

    def send(self, data: bytes) -> None:
        if not data:
            self._close()
            return
        self.unread_bytes += len(data)
        self._unsent += data
        if not self._is_sending:
            self._is_sending = True
            self._world.at(self._world.now_s, self._send_part)

    def clear(self) -> None:
        super().clear()
        self._unsent.clear()

    def _close(self) -> None:
        # A link that ends in the middle of a write resets its connection, which discards the rest.
        if len(self._unsent) >= UNSENT_BYTES:
            self._unsent.clear()
        while self._unsent:
            self._queue_part()
        self._schedule(b"", self._bottleneck.carry(0, self._world.now_s))

    def _send_part(self) -> None:
        world = self._world
        if not self._unsent:
            self._is_sending = False
        elif not world.passes(*self._way):
            world.at(world.now_s + RETRANSMIT_S, self._send_part)
        else:
            self._queue_part()
            world.at(self._bottleneck.room_s, self._send_part)
            if not self.is_full:
                self._on_room()

    def _queue_part(self) -> None:
        part = bytes(self._unsent[: self._bottleneck.part_bytes])
        del self._unsent[: len(part)]
        self._schedule(part, self._bottleneck.carry(len(part), self._world.now_s))


class Endpoint:
    """One side of a connection. Its state is `hello`, then `ready`, then `up`, then `over`."""

    def __init__(self, host: Host, other: Host, address: str, dial: Dial | None = None) -> None:
        self.host = host
        self.address = address
        self.dialled = dial is not None
        self.rtt_s = 0.0  # from our `Hello` to its answer
        self._dial = dial
        self._hello_s = 0.0
        self.state = "hello"
        self.ours: Hello
        self.theirs: Hello | None = None
        self.outbox = Outbox(host.replica, host.page_bytes)
        self.spoilt = False
        self.heard_bye = False
        self.lingers = False  # A node that stops keeps its socket open until the peer has closed its end.
        self.peer_end: Endpoint
        self.peer_name = ""
        self.is_full = False  # writing waits for the peer to read
        self._garbage: bytes | None = None
        self._unread: deque[bytes] = deque()  # what waits for a slow host
        self._reader = FrameReader()
        self._reader.takes_compressed = host.may_compress
        way = (host.address, other.address)
        if way in host.world.bottlenecks:
            self._out = ThinPipe(host.world, *way, self._carried, partial(host.do, self.write))
        else:
            self._out = Pipe(host.world, *way, self._carried)

    @property
    def peer(self) -> bytes:
        """Known once the link is up."""
        assert self.theirs is not None
        return self.theirs.node_id

    @property
    def kernel_rtt_s(self) -> float:
        """The round trip without the random part of the delays, which stands for busy machines."""
        world = self.host.world
        return 2 * world.delay_s[0] + world.thin_round_trip_s(self.host.address, self.peer_end.host.address)

    # --- writing ----------------------------------------------------------------------------------------

    def write(self) -> None:
        while self.state == "up":
            self.is_full = self._out.is_full
            data = b"" if self.is_full else self.outbox.next_write()
            if not data:
                return
            self._send(self._without_lost(data) if self.host.world.loss else data)

    def _send(self, data: bytes) -> None:
        self.host.world.totals["bytes"] += len(data)
        for start in range(0, len(data), READ_BYTES):
            self._out.send(data[start : start + READ_BYTES])

    def _without_lost(self, data: bytes) -> bytes:
        """Drop random frames. TCP never does this, but a bug or a full queue could."""
        world, kept = self.host.world, bytearray()
        for frame in frames(data):
            if world.rng.random() < world.loss.get(frame[4], 0.0):
                world.totals["frames lost"] += 1
            else:
                kept += frame
        return bytes(kept)

    def spoil(self, garbage: bytes, *, harmful: bool) -> None:
        """Write garbage. If `harmful` is true, the receiver must close the link."""
        self.spoilt = self.spoilt or harmful
        self._garbage = garbage if harmful else None
        self._out.send(garbage)

    # --- reading ----------------------------------------------------------------------------------------

    def _carried(self, data: bytes) -> None:
        if self.peer_end.host.alive:
            self.peer_end.host.do(partial(self.peer_end.arrived, data))
        elif data and not self.peer_end.lingers:
            self.host.do(partial(self.end, "connection reset"))

    def arrived(self, data: bytes) -> None:
        if self.host.read_bytes_per_s is None and not self._unread:
            self.read(data)
            return
        is_reading = bool(self._unread)
        self._unread += [data[at : at + SLOW_READ_BYTES] for at in range(0, len(data) or 1, SLOW_READ_BYTES)]
        if not is_reading:
            self.host.after_reading(len(self._unread[0]), self._read_slowly)

    def _read_slowly(self) -> None:
        self.read(self._unread.popleft())
        if self.state == "over":
            self._unread.clear()
        elif self._unread:
            self.host.after_reading(len(self._unread[0]), self._read_slowly)

    def read(self, data: bytes) -> None:
        self.peer_end.was_read(len(data))
        if self.state == "over":
            return
        if not data:
            self.end("closed by the other side")
            return
        was_up = self.state == "up"
        try:
            messages = list(self._reader.feed(data))
        except FrameError as error:
            self._refuse(error)
            return
        bye = next((m for m in messages if isinstance(m, Bye)), None)
        if was_up and bye is not None:
            self.heard_bye = True
            self.end(bye.reason)
            return
        if was_up and not messages:
            self.host.feed(io.MessageReceived(self.peer, None))
        for message in messages:
            self._take(message)
        if was_up and self.state == "up" and self.peer_end.unpunished(data):
            raise Violation(
                f"{self.host} kept the link with {self.peer_end.host}, although that node sent garbage"
            )

    def was_read(self, count_bytes: int) -> None:
        self._out.unread_bytes -= count_bytes
        if self.is_full:
            self.write()

    def unpunished(self, data: bytes) -> bool:
        """Return whether exactly this data was garbage for which the link must be closed."""
        return data is self._garbage

    def _refuse(self, error: FrameError) -> None:
        if not self.peer_end.spoilt:
            raise Violation(f"{self.host} cannot decode a message from {self.peer_end.host}: {error}")
        if self.state == "up":
            self.host.world.totals["garbage refused"] += 1
            self.end(self.host.engine.membership.ban(self.peer, str(error), self.host.now()))
        else:
            self.end(str(error))

    def _take(self, message: Message) -> None:
        if self.state == "over":
            return
        if self.state == "up":
            self.host.receive(self, message)
        elif self.state == "hello" and isinstance(message, Hello):
            self._met(message)
        elif self.state == "ready" and isinstance(message, Ready) and self.theirs is not None:
            refusal = self._judge(self.theirs)
            if refusal is None:
                self._up()
            else:
                self.close(*refusal)
        elif isinstance(message, Bye):
            if message.code == "clock":
                self.host.clock_refused(
                    self.address, ClockRefusal(message.reason, None, message.wall_ms, message.clock)
                )
            self._fail(message.code, message.reason, message.node_id)
        else:
            raise Violation(f"{self.host} got {type(message).__name__} in state {self.state}")

    # --- the handshake ----------------------------------------------------------------------------------

    def begin(self) -> None:
        """The dialling side speaks first."""
        if self.state == "over":
            return
        world, host = self.host.world, self.host
        self.ours = host.hello(self.peer_end.host.address.rpartition(":")[0])
        world.at(world.now_s + HANDSHAKE_TIMEOUT_S, lambda: host.do(self._expire))
        if not self.dialled:
            return
        # The round trip of TLS comes first. It matters only on a thin link.
        tls_s = world.thin_round_trip_s(host.address, self.address)
        if tls_s:
            world.at(world.now_s + tls_s, partial(host.do, self._say_hello))
        else:
            self._say_hello()

    def _say_hello(self) -> None:
        if self.state == "hello":
            self._hello_s = self.host.world.now_s
            self._send(encode(self.ours))

    def _met(self, theirs: Hello) -> None:
        self.theirs = theirs
        refusal = self._judge(theirs)
        if refusal is not None:
            self._send(encode(goodbye(refusal, self.ours)))
            if refusal[0] == "clock":
                self.host.clock_refused(
                    self.address, ClockRefusal(refusal[1], theirs, theirs.wall_ms, theirs.clock)
                )
            self._fail(*refusal)
        elif self.dialled:
            self._dial.succeed()
            self._send(encode(Ready()))
            self._up()
        else:
            self._say_hello()
            self.state = "ready"

    def _judge(self, theirs: Hello) -> tuple[str, str] | None:
        now = self.host.now()
        refusal = incompatible(self.ours, theirs, now.wall_ms)
        return refusal or self.host.engine.refusal(theirs, dialled=self.dialled, now=now)

    def _up(self) -> None:
        assert self.theirs is not None
        self.state = "up"
        self.rtt_s = self.host.world.now_s - self._hello_s
        self.peer_name = self.peer.hex()[:4]
        if not self.dialled:
            self.address = f"{self.peer_end.host.address.rpartition(':')[0]}:{self.theirs.port}"
        self.host.link_up(self)

    def _expire(self) -> None:
        if self.state in ("hello", "ready"):
            self._fail("failed", f"no handshake within {HANDSHAKE_TIMEOUT_S:.0f} s")

    def _fail(self, code: str, reason: str, node_id: bytes | None = None) -> None:
        """End a failed handshake. The side that made the connection tells its engine."""
        self._over()
        if self.dialled:
            there = self.theirs.node_id if self.theirs else node_id
            known = there if code == "duplicate" else None
            is_self = code == "self" and there == self.ours.node_id
            refused = code not in ("failed", "duplicate") and not is_self
            self._dial.fail(io.DialFailed(self.address, reason, known, is_self, refused))

    # --- the end ----------------------------------------------------------------------------------------

    def close(self, code: str, reason: str) -> None:
        """Send `Bye` and close. The engine asked for this, so it is not told."""
        self._send(encode(Bye(code, reason)))
        self.lingers = code == "leaving"
        self._over()

    def end(self, reason: str) -> None:
        """Tell the engine that the connection has ended."""
        if self.state == "up":
            self._over()
            self.host.link_down(self, reason)
        elif self.state != "over":
            self._fail("failed", reason)

    def _over(self) -> None:
        self.state = "over"
        self._out.send(b"")

    def drop_in_flight(self) -> None:
        """As if the process had been killed before it wrote. Call only right before `crash`."""
        self._out.clear()

    def vanish(self, *, power: bool) -> None:
        """Close the connection because this side's process has ended. If the machine still has power, it
        tells the other side."""
        if not power:
            self.state = "over"
            self._out.clear()
        elif self.state != "over":
            self._over()


class Dial:
    """Stands in for `Connector.dial`: an overdue dial is reported as failed, but may still become a link."""

    def __init__(self, host: Host, address: str, *, is_hint: bool = False) -> None:
        self._host = host
        self._is_hint = is_hint
        self._address = address
        self._began_s = host.world.now_s
        self._endpoint: Endpoint | None = None
        self._is_reported = False

    def begin(self) -> None:
        world, source = self._host.world, self._host.address
        if not (world.passes(source, self._address) and world.passes(self._address, source)):
            self._report_after(DIAL_S, "no answer")
            return
        if source == self._address:  # Without an answer, a node cannot know that the address is its own.
            world.own_dials[self._host.name] += 1
        self._host.open_dials.append(self)
        connect_s = world.delay() + world.delay() + world.thin_round_trip_s(source, self._address)
        if connect_s >= DIAL_S:
            self._report_after(DIAL_S, "no answer")
        world.at(world.now_s + connect_s, self._connected)

    def succeed(self) -> None:
        """Cancel the other dials of this address."""
        self._is_reported = True
        self._host.open_dials.remove(self)
        for rival in [dial for dial in self._host.open_dials if dial._address == self._address]:
            rival._cancel()
            rival._report_after(0, "no handshake")

    def _cancel(self) -> None:
        self._host.open_dials.remove(self)
        if self._endpoint is not None:
            self._endpoint.vanish(power=True)

    def fail(self, failed: io.DialFailed) -> None:
        self._host.open_dials.remove(self)
        self._report(failed)

    def _connected(self) -> None:
        host, world = self._host, self._host.world
        if self not in host.open_dials:
            return
        target = world.host_at(self._address)
        if target is None or not host.alive:
            self.fail(io.DialFailed(self._address, "connection refused", port_closed=True))
            return
        self._report_after(max(DIAL_S, HANDSHAKE_RTTS * (world.now_s - self._began_s)), "no handshake")
        here = self._endpoint = Endpoint(host, target, self._address, self)
        there = Endpoint(target, host, host.address)
        here.peer_end, there.peer_end = there, here
        for end in (here, there):
            end.host.endpoints.append(end)
            end.host.do(end.begin)

    def _report_after(self, seconds: float, reason: str) -> None:
        failed = io.DialFailed(self._address, f"{reason} within {seconds:.0f} s")
        world = self._host.world
        world.at(world.now_s + seconds, partial(self._host.do, partial(self._overdue, failed)))

    def _overdue(self, failed: io.DialFailed) -> None:
        if self._is_hint and self in self._host.open_dials:
            self._cancel()
        self._report(failed)

    def _report(self, failed: io.DialFailed) -> None:
        if not self._is_reported or failed.refused or failed.is_self or failed.node_id:
            self._is_reported = True
            self._host.deliver(failed)
