"""Clients that read large answers slowly leave places for other requests."""

import gc
import json
from contextlib import ExitStack, asynccontextmanager

import pytest
import trio

from api.errors import Problem
from api.http.limits import HttpLimits
from tests.api import rawhttp
from tests.api.live import live, post
from tests.api.nodes import lone_node
from tests.api.rawhttp import eventually
from tests.files import MIB, begin_request, put, status_of

NDJSON = "Accept: application/x-ndjson"

# Of two places, large answers may take one.
TWO_PLACES = HttpLimits(requests_max=2)


@asynccontextmanager
async def beside_stalled_reader(target="/listAllRecentData"):
    """Yield a node whose only place for a large answer is taken, and the client that has it."""
    async with live(TWO_PLACES) as it:
        post(it.node, "\x01" * 1_000_000, "large/1")  # JSON makes more of it than the kernel's buffers hold.
        post(it.node, "x" * 70_000, "medium/1")
        post(it.node, "x", "small/1")
        stalled = await it.get(target, receive_buffer=4096, source="127.0.0.2")
        await stalled.until(b" 200 ")
        yield it, stalled


async def status(it, target, *headers):
    client = await it.get(target, *headers)
    answer = await client.answer()
    await client.stream.aclose()
    return answer.status


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("first", ["/listAllRecentData", "/v1/records", "/v1/records/large/1"])
async def test_only_large_answers_are_refused_until_the_place_is_free(first):
    async with beside_stalled_reader(first) as (it, stalled):
        assert await status(it, "/listAllRecentData") == 503
        for topic, expected in (("medium", 503), ("small", 200)):
            assert await status(it, f"/v1/records?prefix={topic}/") == expected
            assert await status(it, f"/v1/records?prefix={topic}/", NDJSON) == expected
            assert await status(it, f"/v1/records/{topic}/1") == expected
        assert await status(it, "/healthz") == 200
        await stalled.reset()
        await it.server.all_closed()
        assert await status(it, "/v1/records?prefix=medium/") == 200


async def test_a_refusal_is_freed_without_the_garbage_collector():
    """Its traceback holds a part of a list or the request's body, and a node seldom collects garbage."""

    def refusals():
        return sum(issubclass(type(each), Problem) for each in gc.get_objects())

    foreign_post = rawhttp.post(b"x", "/v1/records", b"Origin: http://other.example")
    async with beside_stalled_reader() as (it, _):
        gc.disable()
        try:
            before = refusals()
            assert await status(it, "/listAllRecentData") == 503
            assert (await (await it.server.client()).ask(foreign_post)).status == 403
            await eventually(lambda: refusals() <= before)
        finally:
            gc.enable()


async def test_a_large_poll_of_a_topic_is_refused_on_the_fast_path_too():
    async with beside_stalled_reader() as (it, _):
        for number in range(30):
            post(it.node, "\x01" * 1000, f"escaped/{number}")
        assert await status(it, "/escaped/json?poll=1") == 503
        assert await status(it, "/small/json?poll=1") == 200


@pytest.mark.heavy
async def test_a_refused_reader_yields_its_connection_to_a_post_whose_answer_is_never_refused():
    async with beside_stalled_reader() as (it, _):
        refusal = await (await it.get("/v1/records", source="127.0.0.3")).answer()
        assert (json.loads(refusal.body)["code"], refusal.headers["retry-after"]) == ("busy", "1")
        batch = rawhttp.post(
            b'{"raw": "x"}\n' * 600, "/v1/records?a=b", b"Content-Type: application/x-ndjson"
        )
        answer = await (await it.server.client()).ask(batch)
        assert (answer.status, len(answer.body) > 64 * 1024) == (200, True)


async def test_a_long_poll_has_a_place_of_its_own():
    """One large record may wake thousands of them at once."""
    async with beside_stalled_reader() as (it, _):
        client = await it.get("/v1/records?since=now&wait=60s")
        await eventually(lambda: it.feeds.statistics.open["poll"] == 1)
        post(it.node, "x" * 70_000)
        assert (await client.answer()).status == 200


@pytest.mark.heavy
def test_downloads_share_the_places():
    with lone_node("--connections-max", "32") as node, ExitStack() as stalled:
        put(node, "large", bytes(20 * MIB))
        for _ in range(30):
            assert status_of(stalled.enter_context(begin_request(node, "GET /v1/files/large"))) == 200
        assert node.ask("GET", "/v1/files/large").status == 503
        assert node.ask("GET", "/v1/files/large", range="bytes=0-9").status == 206


@pytest.mark.heavy
@pytest.mark.also_https
async def test_a_reader_may_pause_for_most_of_a_minute(virtual_clock):
    """A proxy takes much at once, and then nothing until its own client has read that."""
    async with beside_stalled_reader() as (it, _):
        await trio.sleep(0.1)  # The server fills the socket's buffer before the clock jumps.
        virtual_clock.jump(55)
        await trio.sleep(0.1)
        assert it.server.statistics.connections_cut == 0
        for _ in range(3):  # The limit starts again if the kernel has taken a little more.
            virtual_clock.jump(61)
            await trio.sleep(0.1)
        assert it.server.statistics.connections_cut == 1
