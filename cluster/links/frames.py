"""Frames over one connection, with or without TLS.

Reads and writes raise LinkError when the connection is gone, and reads raise FrameError for a protocol
violation. After either, the caller must close the connection.
"""

from contextlib import suppress
from functools import partial
from socket import IPPROTO_TCP

import trio

from cluster.links.encryption import TLS_RECORD_BYTES, TlsChannel, TlsError
from cluster.links.transport import LinkError, link_errors, receive_some, send_some
from cluster.protocol.codec import FRAME_BYTES_MAX, HELLO_BYTES_MAX, FrameError, FrameReader
from cluster.protocol.messages import Message
from cluster.system import read_socket, read_socket_into, tune, wake_after

READ_BYTES = 64 * 1024

# Decoded per turn. One read can bring 7,000 small messages (11 ms) or 10,922 unknown frames (8 ms).
FRAMES_MAX = 256

# Skipped during a handshake, for the sake of later releases; checked after each read. Unlimited, eight
# strangers that sent only those made a post take 127 ms instead of 2.
UNKNOWN_FRAMES_MAX = 16

PEER_WRITE_BYTES = 64 * 1024

# Without any progress. Pings notice a dead peer much sooner, so this ends only one that talks but does not
# read. A kernel takes bytes in steps of up to 64 KiB, and TCP on a crowded link stalls for many seconds.
WRITE_TIMEOUT_S = 60.0

# Encrypted or decrypted per turn: a third of a chunk.
TLS_BULK_BYTES = 352 * 1024

# Scheduler passes that a busy link yields. A response to a client takes about six. While a peer sent 42,000
# records/s, a post took 22 ms with one pass and 3 ms with three (1.8 ms without the peer). On an idle loop
# they cost nothing measurable.
LOOP_PASSES = 3


async def let_others_run() -> None:
    for _ in range(LOOP_PASSES):
        await trio.lowlevel.checkpoint()


class FrameStream:
    def __init__(self, stream: trio.abc.Stream, tls: TlsChannel | None = None) -> None:
        self.stream = stream
        self.tls = tls
        self._bulk_bytes = FRAME_BYTES_MAX if tls is None else TLS_BULK_BYTES
        # Only small frames at first, so that 64 strangers use at most 4 MiB of memory, not 64 MiB.
        self._reader = FrameReader(HELLO_BYTES_MAX)
        self._ready: list[Message] = []

    def allow_large_frames(self, *, compressed: bool = False) -> None:
        """Call this once the peer is accepted."""
        self._reader.frame_bytes_max = FRAME_BYTES_MAX
        self._reader.takes_compressed = compressed

    async def receive(self) -> list[Message]:
        """Return the messages that are complete after one read, possibly none."""
        if self._ready or self._reader.left:
            await let_others_run()
            ready, self._ready = self._ready, []
            return ready or self._decode(b"")
        data = await self.read_sealed()
        return self._decode(data if self.tls is None else self.tls.open(data))

    def _decode(self, data: bytes) -> list[Message]:
        return list(self._reader.feed(data, FRAMES_MAX))

    async def receive_one(self) -> Message:
        """Return the next message of the handshake."""
        while self._reader.skipped_total <= UNKNOWN_FRAMES_MAX:
            messages = await self.receive()
            if messages:
                self._ready = messages[1:]  # kept for the next call
                return messages[0]
        raise FrameError(
            f"the peer sent more than {UNKNOWN_FRAMES_MAX} messages of unknown types; upgrade the older node"
        )

    async def receive_bulk(self, silence_s: float) -> Message:
        """Return one large message with few wakeups (`SO_RCVLOWAT`). Fails after `silence_s` without data."""
        socket, heard_s = self._socket(), trio.current_time()
        with link_errors():
            while not self._ready:
                # Some bytes may have arrived, but cannot be decrypted yet.
                lacking = self._reader.lacking - (0 if self.tls is None else 2 * TLS_RECORD_BYTES)
                wake_after(socket, max(lacking, 1))
                with trio.move_on_after(1):  # on a slow network, take what is there
                    await trio.lowlevel.wait_readable(socket)
                try:
                    is_open = self._read_bulk(socket.fileno())
                except BlockingIOError:
                    if trio.current_time() - heard_s > silence_s:
                        raise LinkError("the peer is silent") from None
                    continue
                if not is_open:
                    raise LinkError("closed by the peer")
                heard_s = trio.current_time()
        return self._ready.pop(0)

    def _read_bulk(self, descriptor: int) -> bool:
        """Read once; the rest of a large frame goes straight to its place. Return False at the end."""
        reader = self._reader
        tls = self.tls
        data = b""
        in_place = reader.is_filling or (reader.lacking > READ_BYTES and not reader.left)
        if in_place and tls is None:
            if not reader.fill(partial(read_socket_into, descriptor)):
                return False
        elif not (data := read_socket(descriptor, min(reader.lacking + READ_BYTES, self._bulk_bytes))):
            return False
        if in_place and tls is not None:
            reader.fill(partial(tls.open_into, data))
            data = b""
        if not (in_place and reader.lacking):
            self._ready = list(reader.feed(data if tls is None else tls.open(data)))
        return True

    async def write_bulk(self, data: memoryview) -> None:
        """Seal and send a large block with few system calls."""
        with link_errors():
            # trio lets the kernel hold only 16 KiB that are not sent yet.
            tune(self._socket(), IPPROTO_TCP, "TCP_NOTSENT_LOWAT", 2 * FRAME_BYTES_MAX)
            for start in range(0, len(data), self._bulk_bytes):
                rest = data[start : start + self._bulk_bytes]
                rest = rest if self.tls is None else memoryview(self.tls.seal(rest))
                while rest:
                    with trio.fail_after(WRITE_TIMEOUT_S):
                        rest = rest[await self._socket().send(rest) :]

    def _socket(self) -> trio.socket.SocketType:
        assert isinstance(self.stream, trio.SocketStream)
        return self.stream.socket

    async def start_tls(self, tls: TlsChannel, arrived: bytes = b"") -> None:
        """Do the TLS handshake. Its last bytes stay in `tls.outgoing()`, for the caller to send."""
        while True:
            try:
                if tls.advance(arrived):
                    return
            except TlsError:
                with suppress(LinkError):
                    await self.write_sealed(tls.outgoing())
                raise
            await self.write_sealed(tls.outgoing())
            # Data may follow the handshake at once, and a larger read would enlarge the BIO for good.
            arrived = await self.read_sealed(TLS_RECORD_BYTES)

    def decode_after_tls(self, tls: TlsChannel) -> None:
        """Decode the frames that arrived with the end of the TLS handshake."""
        self._ready = self._decode(tls.open(b""))

    def seal(self, data: bytes) -> bytes:
        return data if self.tls is None else self.tls.seal(data)

    async def read_sealed(self, bytes_max: int = READ_BYTES) -> bytes:
        try:
            data = await receive_some(self.stream, bytes_max)
        except trio.BrokenResourceError, trio.ClosedResourceError:
            with link_errors():  # only here, because it would cost time for each record
                raise
        if not data:
            raise LinkError("closed by the peer")
        return data

    async def wait_writable(self) -> None:
        with link_errors(), trio.fail_after(WRITE_TIMEOUT_S):
            await self.stream.wait_send_all_might_not_block()

    async def write_sealed(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            with link_errors(), trio.fail_after(WRITE_TIMEOUT_S):
                rest = rest[await send_some(self.stream, rest[:PEER_WRITE_BYTES]) :]
