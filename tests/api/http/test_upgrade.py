"""WebSockets over real sockets: what the server guarantees, whatever the application does."""

import socket

import pytest
import trio

from api.http.exchange import INBOX_EVENTS_MAX
from api.http.limits import HttpLimits
from tests.api.live import live, post
from tests.api.rawhttp import HANDSHAKE, RawClient, Running, eventually, frame, running
from tests.api.small_apps import PlainApp
from tests.foreign import need_constant

LATE = HANDSHAKE.replace(b"/ws", b"/late")
SHORT = HttpLimits(linger_timeout_s=0.3)


async def opened(server: Running, handshake: bytes = HANDSHAKE) -> RawClient:
    """Open a WebSocket."""
    client = await server.client()
    await client.say(handshake)
    assert (await client.until(b"\r\n\r\n")).startswith(b"HTTP/1.1 101 ")
    return client


@pytest.mark.also_https(quick=True)
async def test_messages_of_both_kinds_come_back_also_empty_and_in_parts() -> None:
    """WebSocket messages may be text or binary, empty, or split into several frames."""
    async with running(PlainApp()) as server:
        client = await opened(server)
        await client.say(frame(b"hi") + frame(b"\0\xff", 2) + frame(b"", 2))
        assert await client.take(4 + 4 + 2) == b"\x81\x02hi" + b"\x82\x02\0\xff" + b"\x82\x00"
        await client.say(frame(b"a", 1, fin=False) + frame(b"b", 0, fin=False) + frame(b"c", 0))
        assert await client.take(5) == b"\x81\x03abc"
        await client.say(frame(b"", 8))
        assert await client.rest() == b"\x88\x00"


async def test_compression_is_never_agreed() -> None:
    """The server refuses compressed messages, because one compressed megabyte can become a gigabyte."""
    offer = HANDSHAKE.replace(
        b"\r\n\r\n", b"\r\nSec-WebSocket-Extensions: permessage-deflate; client_max_window_bits\r\n\r\n"
    )
    async with running(PlainApp()) as server:
        client = await server.client()
        await client.say(offer)
        assert b"extensions" not in (await client.until(b"\r\n\r\n")).lower()
        await client.say(frame(b"hi"))
        assert await client.take(4) == b"\x81\x02hi"
        compressed = bytearray(frame(b"hi"))
        compressed[0] |= 0x40
        await client.say(bytes(compressed))
        await client.rest()
        assert await server.answers()


@pytest.mark.also_https
async def test_sending_to_a_lost_client_does_not_block_others() -> None:
    """Sending to a client that has gone must not block the server. With plain hypercorn it does."""
    async with running(PlainApp(), SHORT) as server:
        client = await opened(server, HANDSHAKE.replace(b"/ws", b"/flood"))
        await client.take(100)
        await trio.aclose_forcefully(client.stream)
        assert await server.answers()
        await server.all_closed()


@pytest.mark.heavy
@pytest.mark.also_https
async def test_a_subscriber_that_does_not_read_is_cut() -> None:
    """The time limit for writing holds for WebSockets too.

    The application is told that the client has gone.
    """
    async with running(PlainApp(), HttpLimits(write_timeout_s=0.2, linger_timeout_s=0.2)) as server:
        client = await server.client(receive_buffer=4096)
        await client.say(HANDSHAKE.replace(b"/ws", b"/flood"))
        await client.until(b"\r\n\r\n")
        await server.all_closed()
        assert server.statistics.connections_cut >= 1


@pytest.mark.also_https
async def test_a_message_of_the_limit_passes_and_one_byte_more_is_closed_with_1009() -> None:
    """A message that is too large ends the WebSocket, and the application learns it.

    With plain hypercorn, the application waits forever.
    """
    app = PlainApp()
    async with running(app, HttpLimits(websocket_message_bytes_max=1000, linger_timeout_s=0.3)) as server:
        client = await opened(server)
        await client.say(frame(bytes(1000), 2))
        assert len(await client.take(1004)) == 1004
        await client.say(frame(bytes(1001), 2))
        assert (await client.rest())[2:4] == (1009).to_bytes(2, "big")
        await eventually(lambda: app.gone == 1)
        await client.stream.aclose()
        await server.all_closed()


@pytest.mark.also_https
async def test_frames_before_the_answer_are_400() -> None:
    """A client must not send messages before the application has accepted the WebSocket."""
    app = PlainApp()
    async with running(app, SHORT) as server:
        client = await server.client()
        await client.say(LATE)
        await eventually(lambda: app.waiting == 1)
        await client.say(frame(b"early"))
        answer = await client.answer()
        assert (answer.status, answer.headers["connection"]) == (400, "close")
        app.gate.set()
        await eventually(lambda: app.gone == 1)
        assert await client.rest() == b""
        assert await server.answers()


@pytest.mark.parametrize("polite", [True, False])
@pytest.mark.also_https
async def test_the_application_is_told_when_the_client_is_gone(polite: bool) -> None:
    """The application learns at once that a client has gone, with and without a close frame."""
    app = PlainApp()
    async with running(app, HttpLimits(linger_timeout_s=60, websocket_ping_interval_s=60)) as server:
        client = await opened(server)
        if polite:
            await client.say(frame((1000).to_bytes(2, "big"), 8))
            assert await client.rest() == b"\x88\x02\x03\xe8"
        await client.stream.aclose()
        await eventually(lambda: app.gone == 1)
        await server.all_closed()


@pytest.mark.also_https
async def test_messages_sent_before_the_hang_up_are_still_delivered() -> None:
    """The application still receives a message if the client disconnects right after sending it."""
    app = PlainApp()
    async with running(app) as server:
        client = await server.client()
        await client.say(LATE)
        await eventually(lambda: app.waiting == 1)
        app.gate.set()
        await client.until(b"\r\n\r\n")
        await client.say(frame(b"last") + frame(b"", 8))
        await client.stream.aclose()
        await eventually(lambda: app.gone == 1)
        assert app.heard == ["last"]


@pytest.mark.heavy
@pytest.mark.also_https
async def test_a_client_that_falls_silent_within_a_message_is_cut(virtual_clock: trio.abc.Clock) -> None:
    async with running(PlainApp(), HttpLimits(websocket_ping_interval_s=0.5, linger_timeout_s=0.2)) as server:
        dead, alive = await opened(server), await opened(server)
        await dead.say(frame(b"hi")[:-1])
        await alive.say(frame(b"h", fin=False))

        async def answer_pings(task_status: trio.TaskStatus[None]) -> None:
            for number in range(4):
                assert await alive.take(2) == b"\x89\x00"
                await alive.say(frame(b"", 10))
                if number == 1:
                    task_status.started()

        async with trio.open_nursery() as nursery:
            await nursery.start(answer_pings)
            assert await dead.rest() == b"\x89\x00"
        await dead.stream.aclose()
        await eventually(lambda: server.statistics.connections_open == 1)
        assert server.statistics.connections_cut == 1
        await alive.say(frame(b"i", 0))
        await alive.until(b"\x81\x02hi")


@pytest.mark.also_https
async def test_a_client_need_not_answer_pings(virtual_clock: trio.abc.Clock) -> None:
    """A client that is behind reaches a ping only after its backlog."""
    async with running(PlainApp(), HttpLimits(websocket_ping_interval_s=0.1)) as server:
        client = await opened(server)
        assert await client.take(8) == b"\x89\x00" * 4
        await client.say(frame(b"hi"))
        await client.until(b"\x81\x02hi")


@pytest.mark.parametrize("records", [1, 200], ids=["while-reading", "while-writing"])
@pytest.mark.also_https
async def test_a_client_that_tcp_gives_up_on_counts_as_cut(records: int) -> None:
    """The kernel treats a window that stays closed like a client that has vanished."""
    need_constant(socket, "TCP_USER_TIMEOUT")
    async with live(HttpLimits(vanished_timeout_s=0.3)) as it:
        await it.websocket("/websocket", receive_buffer=1024)
        for _ in range(records):
            post(it.node, "x" * 12_000)
        await eventually(lambda: it.server.statistics.connections_open == 0)
        assert (it.server.statistics.connections_cut, it.feeds.statistics.cut["raw"]) == (1, 1)


@pytest.mark.heavy
@pytest.mark.also_https
async def test_a_client_stays_connected_while_the_application_is_busy(virtual_clock: trio.abc.Clock) -> None:
    """While the application is busy, the server does not read the rest of a message.

    So it must not disconnect the client.
    """
    app = PlainApp()
    async with running(app, HttpLimits(websocket_ping_interval_s=0.1)) as server:
        client = await opened(server, HANDSHAKE.replace(b"/ws", b"/held"))
        await client.say((frame(b"hi") * (2 * INBOX_EVENTS_MAX))[:-1])
        for _ in range(5):
            assert await client.take(2) == b"\x89\x00"
        app.gate.set()
        await client.until(b"\x81\x02hi" * (2 * INBOX_EVENTS_MAX - 1))
        assert await client.take(2) == b"\x89\x00"  # The client gets a whole interval for the rest.
        await client.say(frame(b"hi")[-1:])
        await eventually(lambda: len(app.heard) == 2 * INBOX_EVENTS_MAX)
