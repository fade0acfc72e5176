"""Clients that close only their sending side and still read. They get their answer but no extra rights."""

import json
import socket

import pytest
import trio

from api.feeds.hub import FeedLimits
from api.http.limits import HttpLimits
from api.http.params import WAIT_TIMEOUT_S_MAX
from tests.api.live import Live, live, post
from tests.api.rawhttp import GET, Answer, RawClient, eventually, running
from tests.api.rawhttp import post as say_post
from tests.api.small_apps import PlainApp

WAIT = GET.replace(b" / ", b" /wait ")
IMPATIENT = HttpLimits(linger_timeout_s=0.1)


async def half_close(client: RawClient, request: bytes) -> RawClient:
    """Send a last request and close the sending side."""
    await client.say(request)
    await client.stream.send_eof()
    return client


def code(answer: Answer) -> str:
    """Return the error code in a problem document."""
    assert answer.headers["content-type"] == "application/problem+json"
    return str(json.loads(answer.body)["code"])


async def poll(it: Live, query: str) -> RawClient:
    """Request a page of records and close the sending side."""
    request = GET.replace(b" / ", b" /v1/records?%b " % query.encode())
    return await half_close(await it.server.client(), request)


@pytest.mark.also_https
async def test_a_long_poll_ends_when_its_client_shuts_its_sending_side(virtual_clock) -> None:
    """A long poll is a request that waits for new records.

    The server cannot tell a half-closed connection from a closed one, so it answers at once with what it has.
    """
    async with live(IMPATIENT) as it:
        post(it.node, "here")
        for query, raws in (("since=now&wait=60s", []), ("wait=60s", ["here"])):
            client = await poll(it, query)
            answer = await client.answer()
            assert (answer.status, [r["raw"] for r in json.loads(answer.body)["records"]]) == (200, raws)
            assert await client.rest() == b""
        await it.server.all_closed()
        assert it.server.statistics.connections_cut == 0


@pytest.mark.also_https
async def test_a_long_poll_that_is_given_up_gives_its_places_back() -> None:
    """When a waiting client disconnects, its request ends and no longer counts towards the limits."""
    async with live(HttpLimits(connections_per_address_max=3), FeedLimits(feeds_per_address_max=2)) as it:
        for _ in range(5):
            client = await it.get("/v1/records?since=now&wait=60s")
            await eventually(lambda: it.feeds.statistics.open["poll"] == 1)
            await client.stream.aclose()
            await it.server.all_closed()
            assert it.feeds.statistics.open["poll"] == 0
        client = await it.get("/v1/records?since=now&wait=60s")
        await eventually(lambda: it.feeds.statistics.open["poll"] == 1)
        post(it.node, "here")
        assert (await client.answer()).status == 200


@pytest.mark.also_https
async def test_a_half_closed_client_gets_the_receipt_it_waits_for(virtual_clock) -> None:
    """A client that closed its sending side still gets the answer to a post with `wait`."""
    async with live(IMPATIENT) as it:
        client = await half_close(
            await it.server.client(), say_post(b"here", "/v1/records?wait=2&timeout=400ms")
        )
        answer = await client.answer()
        assert (answer.status, json.loads(answer.body)["reach"]["ok"]) == (202, 1)
        assert await client.rest() == b""
        await it.server.all_closed()
        assert it.server.statistics.connections_cut == 0


def test_a_half_closed_client_has_longer_than_the_longest_wait() -> None:
    """A half-closed connection stays open for longer than the longest time that a client may ask to wait."""
    assert HttpLimits().half_closed_timeout_s > WAIT_TIMEOUT_S_MAX


@pytest.mark.heavy
@pytest.mark.also_https
async def test_a_handler_that_is_given_up_is_answered_with_a_problem(virtual_clock) -> None:
    """The server sends 408 when it cancels a slow handler, for a half-closed client and at shutdown."""
    app = PlainApp()
    limits = HttpLimits(linger_timeout_s=0.1, half_closed_timeout_s=0.3, graceful_timeout_s=0.3)
    async with running(app, limits) as server:
        client = await half_close(await server.client(), WAIT)
        answer = await client.answer()
        assert (answer.status, code(answer)) == (408, "timeout")
        await server.all_closed()
        assert server.statistics.connections_cut == 1
        client = await server.client()
        await client.say(WAIT)
        await eventually(lambda: app.waiting == 2)
        assert await server.stop() < 5
        answer = await client.answer()
        assert (answer.status, code(answer)) == (408, "timeout")


@pytest.mark.also_https(quick=True)
async def test_a_handler_that_fails_before_quart_is_answered_with_a_problem() -> None:
    """If the application fails, the client gets status 500. Plain hypercorn sends no answer at all."""
    async with running(PlainApp()) as server:
        client = await server.client()
        answer = await client.ask(GET.replace(b" / ", b" /boom "))
        assert (answer.status, code(answer)) == (500, "internal")
        assert (await client.ask(GET)).body == b"hello"
        await half_close(client, GET.replace(b"GET / ", b"HEAD /boom "))
        answer = await client.answer(head_only=True)
        assert answer.status == 500
        assert await client.rest() == b""


@pytest.mark.also_https
async def test_half_closed_connections_count_to_their_cap() -> None:
    """Half-closed connections count towards the limit for each address."""
    app = PlainApp()
    async with running(app, HttpLimits(connections_per_address_max=3)) as server:
        waiting = [await half_close(await server.client(), WAIT) for _ in range(3)]
        await eventually(lambda: app.waiting == 3)
        assert await (await server.client()).rest() == b""
        assert server.statistics.connections_refused == 1
        app.gate.set()
        assert [(await client.answer()).status for client in waiting] == [200] * 3
        await server.all_closed()


@pytest.mark.also_https(quick=True)
async def test_a_client_that_sends_only_fin_gets_its_answer(virtual_clock) -> None:
    """Over HTTPS, Python's `socket.shutdown` and some proxies leave out close_notify."""
    app = PlainApp()
    async with running(app) as server:
        client = await server.client()
        await client.say(WAIT)
        client.stream.socket.shutdown(socket.SHUT_WR)
        await trio.sleep(0.05)  # The server reads the FIN meanwhile.
        app.gate.set()
        assert (await client.answer()).body == b"hello"
