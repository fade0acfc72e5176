"""Connections to the HTTP server: how many are allowed, their time limits, and how they end at shutdown."""

import os
import resource
import socket
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from functools import partial

import pytest
import structlog.testing
import trio

from api.http.limits import HttpLimits
from api.http.server import FILES_RESERVED, serve
from tests.api.rawhttp import GET, HANDSHAKE, RawClient, Running, eventually, post, running
from tests.api.small_apps import PlainApp, QuartApp
from tests.descriptors import open_files
from tests.foreign import need_constant

LARGE = GET.replace(b" / ", b" /large ")

# A second request has begun, so the connection is not idle after the first.
GET_AND_MORE = GET + GET[:5]


@pytest.mark.also_https
async def test_connections_beyond_the_total_are_closed_at_once_until_there_is_room() -> None:
    """The last allowed connection works, and the next one is closed without an answer.

    When a client leaves, its place is free.
    """
    app = PlainApp()
    async with running(app, HttpLimits(connections_max=3)) as server:
        clients = [await server.client() for _ in range(3)]
        for client in clients:
            assert (await client.ask(GET_AND_MORE)).status == 200
        for _ in range(5):
            refused = await server.client()
            assert await refused.rest() == b""
        counts = server.statistics
        assert (counts.connections_open, counts.connections_refused, app.calls) == (3, 5, 3)
        await clients[0].stream.aclose()
        await eventually(lambda: server.statistics.connections_open == 2)
        assert await server.answers()


async def test_a_client_that_vanished_is_given_up_by_the_kernel() -> None:
    """Every connection has a time limit in the kernel for a peer that no longer confirms data.

    The test reads this limit from the server's end of its own connection.
    """
    option = need_constant(socket, "TCP_USER_TIMEOUT")
    async with running(PlainApp(), HttpLimits(vanished_timeout_s=7.5)) as server:
        client = await server.client()
        assert (await client.ask(GET)).status == 200
        ours = client.stream.socket.getsockname()
        bounds: list[int] = []
        for name in os.listdir("/proc/self/fd"):
            with suppress(OSError), socket.socket(fileno=os.dup(int(name))) as end:
                if end.getpeername() == ours:
                    bounds.append(end.getsockopt(socket.IPPROTO_TCP, option))
        assert bounds == [7500]


@pytest.mark.also_https
async def test_one_address_cannot_take_every_place() -> None:
    """The number of connections for one address is limited, so other addresses can still connect."""
    async with running(PlainApp(), HttpLimits(connections_per_address_max=2)) as server:
        for _ in range(2):
            assert (await (await server.client()).ask(GET_AND_MORE)).status == 200
        assert await (await server.client()).rest() == b""
        other = await server.client(source="127.0.0.2")
        assert (await other.ask(GET)).status == 200
        assert server.statistics.connections_refused == 1


@pytest.mark.heavy
@pytest.mark.parametrize("make", [PlainApp, lambda: QuartApp().asgi])
@pytest.mark.also_https
async def test_a_used_connection_that_idles_is_closed(
    make: Callable[[], PlainApp], virtual_clock: trio.abc.Clock
) -> None:
    """An idle connection is closed after some time.

    Plain hypercorn with Quart does not do this after the first request.
    """
    async with running(make(), HttpLimits(keep_alive_timeout_s=1.0)) as server:
        clients = [await server.client() for _ in range(10)]
        for client in clients:
            for _ in range(2):
                assert (await client.ask(GET)).status == 200
        for client in clients:
            assert await client.rest() == b""
        await server.all_closed()
        assert server.statistics.connections_cut == 0


@pytest.mark.heavy
async def test_a_request_in_time_keeps_the_connection(virtual_clock: trio.abc.Clock) -> None:
    """The time limit for an idle connection starts again after each answer."""
    async with running(PlainApp(), HttpLimits(keep_alive_timeout_s=1.5)) as server:
        client = await server.client()
        until = trio.current_time() + 2
        while trio.current_time() < until:
            assert (await client.ask(GET)).status == 200
            await trio.sleep(0.05)


@pytest.mark.heavy
@pytest.mark.parametrize("first", [b"", GET])
@pytest.mark.also_https
async def test_a_head_that_comes_too_slowly_is_cut(first: bytes, virtual_clock: trio.abc.Clock) -> None:
    """Sending a byte now and then does not extend the time limit for the request head."""
    async with running(PlainApp(), HttpLimits(head_timeout_s=0.3, keep_alive_timeout_s=60)) as server:
        client = await server.client()
        if first:
            assert (await client.ask(first)).status == 200
        async with trio.open_nursery() as nursery:

            async def drip() -> None:
                await client.say(GET[:-2])
                with suppress(trio.BrokenResourceError):  # the sender may notice the cut before the reader
                    for number in range(1000):
                        await client.say(b"X%d: 1\r\n" % number if number < 50 else b"x")
                        await trio.sleep(0.01)  # the attacker's pace

            nursery.start_soon(drip)
            assert await client.rest() == b""
            nursery.cancel_scope.cancel()
        await server.all_closed()
        assert server.statistics.connections_cut == 1


@pytest.mark.also_https
async def test_a_silent_connection_is_cut() -> None:
    """A client that connects and sends nothing is disconnected."""
    async with running(PlainApp(), HttpLimits(head_timeout_s=0.1)) as server:
        assert await (await server.client()).rest() == b""
        await server.all_closed()


@pytest.mark.heavy
@pytest.mark.also_https
async def test_a_client_that_does_not_read_is_cut(virtual_clock: trio.abc.Clock) -> None:
    """The server disconnects a client that does not read its answer. Other clients are served meanwhile."""
    async with running(PlainApp(), HttpLimits(write_timeout_s=0.3)) as server:
        deaf = [await server.client(receive_buffer=4096) for _ in range(5)]
        for client in deaf:
            await client.say(LARGE)
        await eventually(lambda: server.statistics.connections_open == 5)
        assert await server.answers()
        await server.all_closed()
        assert server.statistics.connections_cut == 5


@pytest.mark.heavy
@pytest.mark.also_https
async def test_a_slow_reader_is_served_as_long_as_it_reads(virtual_clock: trio.abc.Clock) -> None:
    """The time limit for sending is for each 64 KiB, not for the whole answer."""
    async with running(PlainApp(), HttpLimits(write_timeout_s=1.0)) as server:
        client = await server.client(receive_buffer=65536)
        await client.say(LARGE)
        began, size = trio.current_time(), 0
        while size < 64 * 1024 * 1024:
            size += len(await client.more())
            client.buffer.clear()
            if size < 20_000_000:
                await trio.sleep(0.005)  # the pace of a slow reader
        assert trio.current_time() - began > 1.0


async def deaf(server: Running) -> None:
    """Request a large answer and do not read it."""
    await (await server.client(receive_buffer=4096)).say(LARGE)


async def busy(server: Running) -> None:
    """Send a request that the application never finishes."""
    await (await server.client()).say(GET.replace(b" / ", b" /wait "))


async def subscribed(server: Running) -> None:
    """Open a WebSocket and keep it open."""
    client = await server.client()
    await client.say(HANDSHAKE)
    await client.until(b"\r\n\r\n")


async def uploading(server: Running) -> None:
    """Send a body except its last byte."""
    await (await server.client()).say(post(bytes(100))[:-1])


async def answered_early(server: Running) -> None:
    """Get an answer before the body is sent completely, and stay connected."""
    client = await server.client()
    await client.say(post(bytes(100), "/early")[:-1])
    await client.answer()


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("state", [deaf, busy, subscribed, uploading, answered_early])
@pytest.mark.also_https
async def test_the_shutdown_waits_no_longer_than_the_grace(
    state: Callable[[Running], Awaitable[None]], virtual_clock: trio.abc.Clock
) -> None:
    """The server stops in time, whatever its clients do. Plain hypercorn hangs in the first case."""
    files = open_files()
    async with running(PlainApp(), HttpLimits(graceful_timeout_s=0.3, linger_timeout_s=60)) as server:
        for _ in range(5):
            await state(server)
        await eventually(lambda: server.statistics.connections_open == 5)
        assert await server.stop() < 1.3
        assert server.statistics.connections_open == 0
    await eventually(lambda: open_files() <= files)


@pytest.mark.also_https
async def test_the_shutdown_does_not_wait_for_idle_connections(virtual_clock: trio.abc.Clock) -> None:
    """At shutdown, connections without a complete request are closed at once."""
    async with running(PlainApp(), HttpLimits(graceful_timeout_s=60)) as server:
        new, used, asking = [await server.client() for _ in range(3)]
        assert (await used.ask(GET)).status == 200
        await asking.say(GET[:-4])
        await eventually(lambda: server.statistics.connections_open == 3)
        assert await server.stop() < 1
        assert [await client.rest() for client in (new, used, asking)] == [b""] * 3
        assert server.statistics.connections_cut == 0


@pytest.mark.also_https
async def test_an_open_request_may_finish_within_the_grace() -> None:
    """During a shutdown, a request may still finish. Its answer contains `Connection: close`."""
    app = PlainApp()
    async with running(app, HttpLimits(graceful_timeout_s=5)) as server:
        client = await server.client()
        await client.say(GET.replace(b" / ", b" /wait "))
        await eventually(lambda: app.waiting == 1)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.stop)
            with suppress(ConnectionError):  # the server no longer accepts connections
                while True:
                    await trio.aclose_forcefully((await RawClient.connect(server.port)).stream)
            app.gate.set()
            answer = await client.answer()
            assert (answer.body, answer.headers["connection"]) == (b"hello", "close")
            await client.stream.aclose()


async def test_an_address_in_use_is_an_os_error_before_the_start() -> None:
    """If the port is in use, `serve` raises an error before it reports its start.

    So the command can explain the error to the user.
    """
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(OSError, match="in use"):
            await serve(PlainApp(), f"127.0.0.1:{port}", HttpLimits(), shutdown=trio.sleep_forever)


@pytest.mark.parametrize("bind", ["127.0.0.1", "8080", "127.0.0.1:http", ""])
async def test_a_bind_without_a_port_is_a_value_error(bind: str) -> None:
    """An address without a port is an error that says which format is expected."""
    with pytest.raises(ValueError, match="host:port"):
        await serve(PlainApp(), bind, HttpLimits(), shutdown=trio.sleep_forever)


@pytest.mark.parametrize(
    ("bind", "url"), [("127.0.0.1:0", "http://127.0.0.1:"), ("[::1]:0", "http://[::1]:")]
)
async def test_the_urls_name_the_bound_port(bind: str, url: str) -> None:
    """With port 0 the URL shows the port that the system chose. IPv6 addresses keep their brackets."""
    stop = trio.Event()
    async with trio.open_nursery() as nursery:
        urls: list[str] = await nursery.start(
            partial(serve, PlainApp(), bind, HttpLimits(), shutdown=stop.wait)
        )
        assert len(urls) == 1
        assert urls[0].startswith(url)
        host, _, port = urls[0].removeprefix("http://").rpartition(":")
        stream = await trio.open_tcp_stream(host.strip("[]"), int(port))
        client = RawClient(stream)
        assert (await client.ask(GET.replace(b"127.0.0.1", host.encode()))).status == 200
        await stream.aclose()
        stop.set()


@pytest.fixture
def few_files() -> Iterator[int]:
    """Lower the number of files that this process may open, for one test."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (FILES_RESERVED + 300, hard))
    yield FILES_RESERVED + 300
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


async def test_the_connections_fit_the_file_limit(few_files: int) -> None:
    """The server allows fewer connections if the process may open only few files, and warns once."""
    stop = trio.Event()
    with structlog.testing.capture_logs() as logs:
        async with trio.open_nursery() as nursery:
            limits = HttpLimits(connections_max=few_files)
            await nursery.start(partial(serve, PlainApp(), "127.0.0.1:0", limits, shutdown=stop.wait))
            stop.set()
    assert [(log["connections_max"], log["log_level"]) for log in logs] == [(300, "warning")]


@pytest.mark.heavy
@pytest.mark.also_https
async def test_further_requests_of_a_client_that_does_not_read_are_dropped() -> None:
    """A client sends five requests but does not read the first answer. The other requests are dropped."""
    app = PlainApp()
    limits = HttpLimits(write_timeout_s=0.3, linger_timeout_s=0.3)
    async with running(app, limits) as server:
        client = await server.client(receive_buffer=4096)
        await client.say(GET.replace(b" / ", b" /large ") * 5)
        await eventually(lambda: server.statistics.connections_cut > 0)
        await server.all_closed()
        assert app.calls == 1
        assert server.statistics.connections_cut == 1
