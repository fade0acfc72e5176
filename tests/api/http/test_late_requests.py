"""A request that arrives together with a time limit or a stop is answered, or else does not run."""

import os

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from api.http.limits import HttpLimits
from api.http.reply import Reply
from tests.api.live import WebSocket
from tests.api.rawhttp import GET, HANDSHAKE, eventually, frame, post, running
from tests.api.small_apps import PlainApp, QuartApp
from tests.api.tls_stream import TlsStream

LIMITS = HttpLimits(linger_timeout_s=0.02)
SLOW = post(b"x", "/slow")


def fast_routes(app):
    """Return `/slow` for the fast path. Like the view, it counts in `app.waiting` and waits for the gate."""

    async def store(body, content_type):
        app.waiting += 1
        await app.gate.wait()
        return Reply(200, {}, b"stored")

    return {b"/slow": store}


def say_now(client, data):
    """Send without letting another task run."""
    stream = client.stream
    os.write(stream.socket.fileno(), stream.seal(data) if isinstance(stream, TlsStream) else data)


class Freeze(trio.abc.Instrument):
    """Lets all deadlines pass while a client sends `data`, as SIGSTOP does.

    `is_noticed` says whether the event loop sees the bytes together with the deadlines, or only after them.
    """

    def __init__(self, clock, client, data, is_noticed):
        self._clock, self._client, self._data, self._is_noticed = clock, client, data, is_noticed

    def before_io_wait(self, timeout):
        if self._is_noticed:
            say_now(self._client, self._data)

    def after_io_wait(self, timeout):
        if not self._is_noticed:
            say_now(self._client, self._data)
        self._clock.jump(LIMITS.keep_alive_timeout_s)
        trio.lowlevel.remove_instrument(self)


async def say_at_deadline(clock, client, data, is_noticed):
    await trio.sleep(0.02)  # The server has read what came before.
    await wait_all_tasks_blocked()
    trio.lowlevel.add_instrument(Freeze(clock, client, data, is_noticed))
    await trio.lowlevel.checkpoint()


@pytest.mark.parametrize("is_noticed", [True, False], ids=["noticed", "unnoticed"])
@pytest.mark.parametrize(
    ("before", "late"),
    [(b"", SLOW), (GET, SLOW), (GET + SLOW[:5], SLOW[5:])],
    ids=["first-head", "idle", "rest-of-head"],
)
@pytest.mark.parametrize("is_fast", [True, False], ids=["fast", "quart"])
@pytest.mark.also_https
async def test_a_post_at_a_deadline_is_answered(virtual_clock, is_fast, before, late, is_noticed):
    app = QuartApp()
    async with running(app.asgi, LIMITS, fast_routes=fast_routes(app) if is_fast else None) as server:
        client = await server.client()
        if before:
            await client.ask(GET)
            await client.say(before.removeprefix(GET))
        await say_at_deadline(virtual_clock, client, late, is_noticed)
        await eventually(lambda: app.waiting == 1, within_s=1)
        await trio.sleep(3 * LIMITS.linger_timeout_s)  # A request whose client has gone would end now.
        app.gate.set()
        assert (await client.answer()).status == (await client.ask(GET)).status == 200
        assert server.statistics.connections_cut == 0


async def test_a_websocket_that_opens_at_a_deadline_stays_open(virtual_clock):
    async with running(PlainApp(), LIMITS) as server:
        client = await server.client()
        await say_at_deadline(virtual_clock, client, HANDSHAKE, is_noticed=True)
        assert (await client.answer()).status == 101
        await client.say(frame(b"hello"))
        assert await WebSocket(client).text() == "hello"


@pytest.mark.parametrize("is_noticed", [True, False], ids=["noticed", "unnoticed"])
@pytest.mark.also_https
async def test_a_message_at_the_deadline_of_a_ping_is_answered(virtual_clock, is_noticed):
    async with running(PlainApp(), LIMITS) as server:
        client = await server.client()
        assert (await client.ask(HANDSHAKE)).status == 101
        await client.say(frame(b"hel", fin=False) + frame(b"", 9))
        assert await client.take(2) == b"\x8a\x00"  # The pong shows that the half message has arrived.
        await wait_all_tasks_blocked()
        virtual_clock.jump(LIMITS.websocket_ping_interval_s)
        assert await client.take(2) == b"\x89\x00"
        await say_at_deadline(virtual_clock, client, frame(b"lo", 0), is_noticed)
        assert await WebSocket(client).text() == "hello"


async def test_a_byte_at_the_deadline_does_not_renew_the_limit_of_a_head(virtual_clock):
    async with running(PlainApp(), LIMITS) as server:
        client = await server.client()
        await say_at_deadline(virtual_clock, client, GET[:1], is_noticed=True)
        await eventually(lambda: server.statistics.connections_cut == 1, within_s=1)


@pytest.mark.heavy
@pytest.mark.parametrize("is_fast", [True, False], ids=["fast", "quart"])
async def test_a_post_at_a_stop_is_answered_or_does_not_run(is_fast):
    """One client posts in each pass of the event loop. trio runs the tasks of a pass in a random order."""
    for _ in range(8):
        app = QuartApp()
        async with (
            running(app.asgi, fast_routes=fast_routes(app) if is_fast else None) as server,
            trio.open_nursery() as nursery,
        ):
            clients = [await server.client() for _ in range(8)]
            for client in clients:
                await client.ask(GET)
            nursery.start_soon(server.stop)
            for client in clients:
                say_now(client, SLOW)
                await trio.lowlevel.checkpoint()
            await wait_all_tasks_blocked()
            app.gate.set()
            answered = sum([(await client.rest()).startswith(b"HTTP/1.1 200") for client in clients])
            assert 0 < answered == app.waiting < len(clients)
            await server.close_clients()
