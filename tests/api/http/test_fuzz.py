"""Send thousands of randomly damaged requests. The server must survive them and keep nothing in memory."""

import random
from collections.abc import Callable

import pytest
import trio
from hypercorn.typing import ASGIFramework

from api.http.limits import HttpLimits
from api.http.reply import Handler, Reply
from tests.api.rawhttp import GET, HANDSHAKE, RawClient, Running, eventually, frame, post, running
from tests.api.small_apps import PlainApp, QuartApp
from tests.descriptors import open_files
from tests.mutations import mutate

INPUTS = 1000
AT_ONCE = 25

CHUNKED = (
    b"POST /echo HTTP/1.1\r\nHost: 127.0.0.1\r\nTransfer-Encoding: chunked\r\n\r\n"
    b"5\r\nhello\r\n3;a=b\r\nabc\r\n0\r\nTrailer: x\r\n\r\n"
)
SEEDS = (
    GET,
    GET * 3,
    GET.replace(b"GET", b"HEAD"),
    GET.replace(b"1.1", b"1.0"),
    GET.replace(b" / ", b" /early?x=%ff "),
    post(b'{"id":"a","raw":"b"}'),
    post(b"abc", "/records"),
    post(b"abc" * 999, "/early"),
    post(b"abc", "/echo", b"Expect: 100-continue"),
    CHUNKED,
    CHUNKED.replace(b"/echo", b"/records"),
    HANDSHAKE,
    HANDSHAKE + frame(b"hello") + frame(b"", 8),
    HANDSHAKE.replace(b"/ws", b"/flood"),
    HANDSHAKE.replace(b"\r\n\r\n", b"\r\nSec-WebSocket-Protocol: a, b\r\nContent-Length: 5\r\n\r\nhello"),
    GET.replace(
        b"\r\n\r\n", b"\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: A\r\n\r\n"
    ),
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes(9),
)


async def attack(server: Running, rng: random.Random, slots: trio.CapacityLimiter) -> None:
    """Send one damaged request in two parts. Then read the answer, close the connection, or reset it."""
    data, cut = mutate(rng, SEEDS), rng.random()
    way = rng.choice(("read", "close", "reset"))
    async with slots:
        client = await RawClient.connect(server.port)
        try:
            await client.say(data[: int(len(data) * cut)])
            await client.say(data[int(len(data) * cut) :])
            if way == "read":
                await client.stream.send_eof()
                for _ in range(20):
                    if not await client.more():
                        break
            elif way == "reset":
                client.stream.setsockopt(trio.socket.SOL_SOCKET, trio.socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
        except trio.BrokenResourceError:
            pass  # the server has closed the connection already
        await trio.aclose_forcefully(client.stream)


async def fast(body: bytes, content_type: str) -> Reply:
    """Answer on the fast path, or raise an error for some bodies."""
    if len(body) % 5 == 0:
        raise RuntimeError(content_type)
    return Reply(200, {"content-type": "text/plain"}, body)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("seed", "make", "fast_routes"),
    [
        (1, PlainApp, {}),
        pytest.param(2, lambda: QuartApp().asgi, {}, marks=pytest.mark.heavy),
        pytest.param(3, PlainApp, {b"/echo": fast, b"/early": fast}, marks=pytest.mark.heavy),
    ],
)
async def test_mutated_requests_end_nothing_and_leave_nothing(
    seed: int,
    make: Callable[[], ASGIFramework],
    fast_routes: dict[bytes, Handler],
    virtual_clock: trio.abc.Clock,
) -> None:
    """After thousands of damaged requests, the server still answers, and no connection or file is open."""
    limits = HttpLimits(
        linger_timeout_s=0.2,
        head_timeout_s=0.5,
        body_timeout_s=0.5,
        keep_alive_timeout_s=0.5,
        write_timeout_s=0.5,
    )
    rng = random.Random(seed)
    async with running(make(), limits, fast_routes=fast_routes) as server:
        files = open_files()
        slots = trio.CapacityLimiter(AT_ONCE)
        async with trio.open_nursery() as nursery:
            for _ in range(INPUTS):
                nursery.start_soon(attack, server, random.Random(rng.random()), slots)
        assert await server.answers()
        await server.all_closed()
        await eventually(lambda: open_files() <= files)
        assert server.statistics.connections_failed == 0
        assert server.statistics.body_bytes == 0
