"""A link over a real socket: it writes without delay, in order, and loses nothing."""

import socket
import ssl
from collections.abc import Generator
from contextlib import suppress

import pytest
import trio
import trio.testing

from cluster.links.encryption import TlsChannel
from cluster.links.frames import FRAMES_MAX, UNKNOWN_FRAMES_MAX, FrameStream
from cluster.links.link import Link
from cluster.links.transport import LinkError, link_errors, send_now
from cluster.protocol.codec import BATCH_BYTES, FrameError, FrameReader, encode
from cluster.protocol.messages import Bye, Confirm, Held, Message, Ping, Push, Want, WireRecord
from eventbus.pacer import BUSY_S
from tests.cluster.channels import KEY, security, shake
from tests.cluster.channels import ends as channel_ends
from tests.cluster.links.fakes import HELLO, FakeReplica, ignore

COUNT = 20_000
"""Pings of 60 bytes. Together they are more than a socket's buffer can hold, but less than the outbox."""


@pytest.fixture
def ends() -> Generator[tuple[socket.socket, socket.socket]]:
    """Two ends of one connection with small buffers."""
    ours, theirs = socket.socketpair()
    ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 16_384)
    with ours, theirs:
        yield ours, theirs


@pytest.fixture(params=["open", "encrypted"])
def channels(request: pytest.FixtureRequest) -> tuple[TlsChannel | None, TlsChannel | None]:
    """Return both ends of the encryption after the TLS handshake, or None for an open link."""
    if request.param == "open":
        return None, None
    one, two = channel_ends(security(KEY), security(KEY))
    assert shake(one, two) == []
    return one, two


def opened(channel: TlsChannel | None, data: bytes) -> bytes:
    """Return the data as the other end reads it."""
    return data if channel is None else channel.open(data)


def test_the_reason_why_a_connection_broke_is_in_words() -> None:
    """`dayfly peers` and the log show it to people, so it has no number of an error."""
    with pytest.raises(LinkError, match=r"^Connection reset by peer$"), link_errors():
        raise trio.BrokenResourceError from ConnectionResetError(104, "Connection reset by peer")


@pytest.mark.heavy
async def test_data_that_the_kernel_does_not_accept_at_once_follows_in_order(
    ends: tuple[socket.socket, socket.socket], channels: tuple[TlsChannel | None, TlsChannel | None]
) -> None:
    """The first write needs no writer task. The rest waits until the peer reads."""
    ours, theirs = ends
    stream = trio.SocketStream(trio.socket.from_stdlib_socket(ours))
    link = Link(FrameStream(stream, channels[0]), HELLO, HELLO, "a:1", dialled=True, replica=FakeReplica([]))
    reader, heard = FrameReader(), list[int]()

    def read(data: bytes) -> None:
        heard.extend(m.seq for m in reader.feed(opened(channels[1], data)) if isinstance(m, Ping))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(link.run, ignore)
        await trio.testing.wait_all_tasks_blocked()
        link.send(Ping(0, 0, 0, 0, 0, 0, bytes(16)))
        theirs.setblocking(False)
        read(theirs.recv(65_536))  # it is here already, although no other task has run
        assert heard == [0]
        for seq in range(1, COUNT):
            assert link.send(Ping(seq, 0, 0, 0, 0, 0, bytes(16)))
        their_stream = trio.SocketStream(trio.socket.from_stdlib_socket(theirs))
        with trio.fail_after(10):
            while len(heard) < COUNT:
                read(await their_stream.receive_some(65_536))
        link.close("done", "the test is over")
    assert heard == list(range(COUNT))


@pytest.mark.parametrize("count", [1, FRAMES_MAX - 1, FRAMES_MAX, 2 * FRAMES_MAX + 1])
async def test_many_small_messages_are_read_in_parts(
    ends: tuple[socket.socket, socket.socket],
    channels: tuple[TlsChannel | None, TlsChannel | None],
    count: int,
) -> None:
    """They arrive in order, and the last ones do not wait for more bytes."""
    ours, theirs = ends
    link = FrameStream(trio.SocketStream(trio.socket.from_stdlib_socket(ours)), channels[0])
    link.allow_large_frames()
    frames = b"".join(encode(Want(number.to_bytes(32, "big"))) for number in range(count))
    stream = trio.SocketStream(trio.socket.from_stdlib_socket(theirs))
    got: list[int] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(stream.send_all, frames if channels[1] is None else channels[1].seal(frames))
        with trio.fail_after(10):
            while len(got) < count:
                part = await link.receive()
                assert len(part) <= FRAMES_MAX
                got += [int.from_bytes(m.digests, "big") for m in part if isinstance(m, Want)]
    assert got == list(range(count))


async def test_unknown_messages_are_read_in_parts_too(ends: tuple[socket.socket, socket.socket]) -> None:
    """64 KiB can hold 10,922 frames of unknown types. They must not block the event loop."""
    ours, theirs = ends
    link = FrameStream(trio.SocketStream(trio.socket.from_stdlib_socket(ours)))
    stream = trio.SocketStream(trio.socket.from_stdlib_socket(theirs))
    frames = bytes([0, 0, 0, 2, 200, 0]) * (10 * FRAMES_MAX) + encode(Want(bytes(32)))
    parts = list[list[Message]]()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(stream.send_all, frames)
        with trio.fail_after(10):
            while not (parts and parts[-1]):
                parts.append(await link.receive())
    assert parts[-1] == [Want(bytes(32))]
    assert len(parts) > 10


@pytest.mark.parametrize("skipped", [UNKNOWN_FRAMES_MAX, UNKNOWN_FRAMES_MAX + 1])
async def test_a_handshake_may_hold_only_a_few_unknown_messages(
    ends: tuple[socket.socket, socket.socket], skipped: int
) -> None:
    """Only a few unknown messages of a later version may come before the expected one."""
    ours, theirs = ends
    link = FrameStream(trio.SocketStream(trio.socket.from_stdlib_socket(ours)))
    theirs.sendall(bytes([0, 0, 0, 2, 200, 0]) * skipped)
    with trio.fail_after(10):
        if skipped <= UNKNOWN_FRAMES_MAX:
            theirs.sendall(encode(HELLO))
            assert await link.receive_one() == HELLO
        else:
            with pytest.raises(FrameError):
                await link.receive_one()


@pytest.mark.parametrize("skipped", [FRAMES_MAX - 1, FRAMES_MAX])
async def test_unknown_messages_in_a_handshake_are_counted_per_read(
    ends: tuple[socket.socket, socket.socket], skipped: int
) -> None:
    """More unknown messages are accepted if the expected message arrives in the same read."""
    ours, theirs = ends
    link = FrameStream(trio.SocketStream(trio.socket.from_stdlib_socket(ours)))
    theirs.sendall(bytes([0, 0, 0, 2, 200, 0]) * skipped + encode(HELLO))
    with trio.fail_after(10):
        if skipped < FRAMES_MAX:
            assert await link.receive_one() == HELLO
        else:
            with pytest.raises(FrameError):
                await link.receive_one()


async def test_messages_that_arrive_with_the_end_of_tls_are_read(
    ends: tuple[socket.socket, socket.socket],
) -> None:
    """The peer ends TLS right after its last messages. The node still reads all of them, even if they are too
    many for one step.
    """
    ours, theirs = ends
    one, two = channel_ends(security(KEY), security(KEY))
    assert shake(one, two) == []
    link = FrameStream(trio.SocketStream(trio.socket.from_stdlib_socket(ours)), one)
    link.allow_large_frames()
    frames = b"".join(encode(Want(bytes(32))) for _ in range(FRAMES_MAX + 100))
    sealed = two.seal(frames)
    with suppress(ssl.SSLWantReadError):  # unwrap() would otherwise wait for an answer
        two._tls.unwrap()
    theirs.sendall(sealed + two.outgoing())
    theirs.shutdown(socket.SHUT_WR)
    heard = [*await link.receive(), *await link.receive()]
    assert len(heard) == FRAMES_MAX + 100
    with pytest.raises(LinkError):
        await link.receive()


def test_send_now_writes_nothing_to_a_closed_stream(
    ends: tuple[socket.socket, socket.socket],
) -> None:
    """`send_now` raises no error. The next write that waits does."""
    ours, theirs = ends

    async def check() -> None:
        stream = trio.SocketStream(trio.socket.from_stdlib_socket(ours))
        theirs.close()
        assert send_now(stream, b"x") == 0
        await stream.aclose()
        assert send_now(stream, b"x") == 0
        one, _ = trio.testing.memory_stream_pair()
        assert send_now(one, b"x") == 0

    trio.run(check)


@pytest.mark.heavy
@pytest.mark.parametrize("drain", [True, False])
async def test_a_goodbye_never_comes_in_the_middle_of_a_frame(
    ends: tuple[socket.socket, socket.socket],
    channels: tuple[TlsChannel | None, TlsChannel | None],
    drain: bool,
) -> None:
    """A link that drains first finishes the frame. Any other ends at once without a goodbye."""
    ours, theirs = ends
    our_stream = trio.SocketStream(trio.socket.from_stdlib_socket(ours))
    link = Link(
        FrameStream(our_stream, channels[0]), HELLO, HELLO, "a:1", dialled=True, replica=FakeReplica([])
    )
    reader, heard = FrameReader(), list[Message]()
    large = Want(bytes(32 * 16_384))
    stream = trio.SocketStream(trio.socket.from_stdlib_socket(theirs))

    async def run() -> None:
        assert await link.run(ignore) == "the test is over"
        await our_stream.aclose()

    with trio.fail_after(10):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run)
            await trio.testing.wait_all_tasks_blocked()
            link.send(large)
            link.close("done", "the test is over", drain=drain)
            while drain and len(heard) < 2:
                heard += reader.feed(opened(channels[1], await stream.receive_some(65_536)))
        while data := await stream.receive_some(65_536):
            heard += reader.feed(opened(channels[1], data))
    assert heard == ([large, Bye("done", "the test is over")] if drain else [])


async def test_a_push_that_does_not_fit_into_a_write_is_sent_next(
    ends: tuple[socket.socket, socket.socket],
) -> None:
    """A large push that did not fit into the same write is sent without another message."""
    ours, theirs = ends
    stream = trio.SocketStream(trio.socket.from_stdlib_socket(ours))
    link = Link(FrameStream(stream), HELLO, HELLO, "a:1", dialled=True, replica=FakeReplica([]))
    push = Push([WireRecord("id", "x" * BATCH_BYTES, "", 1)], bytes(16))
    reader, heard = FrameReader(), list[Message]()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(link.run, ignore)
        await trio.testing.wait_all_tasks_blocked()
        link.send(Confirm(bytes(16), 1, bytes(32), 0))
        link.push(encode(push), [bytes(32)])
        their_stream = trio.SocketStream(trio.socket.from_stdlib_socket(theirs))
        with trio.move_on_after(30):
            while len(heard) < 2:
                heard += reader.feed(await their_stream.receive_some(65_536))
        link.close("done", "the test is over")
    assert [type(message) for message in heard] == [Confirm, Push]


@pytest.mark.parametrize("message", [Confirm(bytes(16), 1, bytes(32), 0), Held(bytes(16), 1, [1])])
async def test_confirmations_share_a_write_only_if_they_follow_each_other(ends, mock_clock, message) -> None:
    ours, theirs = ends
    theirs.setblocking(False)
    connection = FrameStream(trio.SocketStream(trio.socket.from_stdlib_socket(ours)))
    link = Link(connection, HELLO, HELLO, "a:1", dialled=True, replica=FakeReplica([]))
    frame = encode(message)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(link.run, ignore)
        for _ in range(2):
            await trio.testing.wait_all_tasks_blocked()
            for _ in range(4):
                link.send(message)
            assert theirs.recv(65_536) == frame  # It is here, although no other task has run.
            await trio.testing.wait_all_tasks_blocked()
            assert theirs.recv(65_536) == 3 * frame
            mock_clock.jump(2 * BUSY_S)
        link.close("done", "the test is over")


async def test_an_urgent_push_waits_for_one_write_although_the_kernel_would_take_more(ends) -> None:
    """Linux calls this socket writable only while it holds less than 32 KiB, but takes 128 KiB."""
    ends[0].setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65_536)
    ours, theirs = (trio.SocketStream(trio.socket.from_stdlib_socket(end)) for end in ends)
    link = Link(FrameStream(ours), HELLO, HELLO, "a:1", dialled=True, replica=FakeReplica([]))
    bulk, urgent = (Push([WireRecord(id, "x" * 40_000, "", 1)]) for id in ("bulk", "urgent"))
    reader, heard = FrameReader(), []
    for _ in range(2):
        link.push(encode(bulk), [bytes(32)])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(link.run, ignore)
        await trio.testing.wait_all_tasks_blocked()
        link.push(encode(urgent), [bytes(32)], overtakes=True)
        while len(heard) < 3:
            heard += reader.feed(await theirs.receive_some(65_536))
        link.close("done", "the test is over")
    assert [push.records[0].id for push in heard] == ["bulk", "urgent", "bulk"]
