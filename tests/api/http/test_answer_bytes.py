"""The bytes that wait for readers are bounded: those of pages, of streamed lists and of long polls."""

import json
import sys
from contextlib import aclosing, closing
from dataclasses import replace

import pytest
import trio

from api import FeedLimits
from api.feeds.cursor import Position
from api.http import send_budget
from api.routes.listing import PAGE_BYTES_MAX
from api.routes.selection import Selection, Turns
from dayfly import Client
from tests.api import rawhttp
from tests.api.live import AUTO_LIMITS, live, make_node, post
from tests.api.rawhttp import eventually

JSON, NDJSON = "Accept: application/json", "Accept: application/x-ndjson"
POLL = "/v1/records?since=now&wait=60s"

# JSON makes more of it than the kernel's buffers hold.
HUGE = "\x01" * 1_000_000


@pytest.fixture(autouse=True)
def little_room(monkeypatch):
    """One `HUGE` answer takes all the room of its address, and three take all the room of the node."""
    monkeypatch.setattr(send_budget, "SEND_BYTES_PER_ADDRESS_MAX", 5_000_000)
    monkeypatch.setattr(send_budget, "SEND_BYTES_MAX", 15_000_000)


def crowded(wait_s=0.05):
    return live(replace(AUTO_LIMITS, upload_wait_s=wait_s), FeedLimits.within(AUTO_LIMITS))


async def stall(it, target, *headers, source="127.0.0.1"):
    """Return a client that has begun to receive a huge answer, and reads no more."""
    client = await it.get(target, *headers, receive_buffer=4096, source=source)
    assert (await client.until(b"\\u0001")).startswith(b"HTTP/1.1 200 ")
    return client


async def stall_poll(it, *headers):
    post(it.node, HUGE, "huge/1")
    return await stall(it, "/v1/records?prefix=huge/&wait=60s", *headers)


async def ask(it, target, *headers, **how):
    client = await it.get(target, *headers, **how)
    async with client.stream:
        return await client.answer()


async def polls_are(it, count):
    await eventually(lambda: it.feeds.statistics.open["poll"] == count)


@pytest.mark.heavy
@pytest.mark.parametrize(
    "first", [("/v1/records",), ("/v1/records", NDJSON), ("/v1/records/huge/1",), ("/listAllRecentData",)]
)
async def test_large_answers_are_refused_while_stalled_readers_have_the_room(first):
    async with crowded() as it:
        post(it.node, HUGE, "huge/1")
        post(it.node, "x" * 70_000, "medium/1")
        post(it.node, "x" * 60_000, "small/1")
        for number in range(30):
            post(it.node, "\x01" * 1000, f"topic/{number}")
        stalled = await stall(it, *first)
        for target in ("/v1/records/medium/1", "/listAllRecentData", "/topic/json?poll=1"):
            assert (await ask(it, target)).status == 503
        for accept in (JSON, NDJSON):
            refusal = await ask(it, "/v1/records?prefix=medium/", accept)
            assert (json.loads(refusal.body)["code"], refusal.headers["retry-after"]) == ("busy", "1")
            assert (await ask(it, "/v1/records?prefix=small/", accept)).status == 200
            assert (await ask(it, "/v1/records?prefix=medium/&wait=1s", accept)).status == 200
        await stalled.reset()
        await it.server.all_closed()
        assert (await ask(it, "/v1/records/medium/1")).status == 200


async def test_every_kind_of_large_answer_waits_for_room_unless_its_client_can_fail_over():
    async with crowded(wait_s=600) as it:
        post(it.node, HUGE, "huge/1")
        post(it.node, "x" * 70_000, "medium/1")
        for number in range(30):
            post(it.node, "\x01" * 1000, f"topic/{number}")
        value = rawhttp.post(b"x" * 70_000, "/v1/series/value").replace(b"POST", b"PUT")
        assert (await (await it.server.client()).ask(value)).status == 201
        stalled = await stall(it, "/v1/records/huge/1")
        requests = [
            ("/v1/records/medium/1", JSON),
            ("/v1/records?prefix=medium/", JSON),
            ("/v1/records?prefix=medium/", NDJSON),
            ("/v1/series/value?history=1", JSON),
            ("/topic/json?poll=1", JSON),
        ]
        waiting = [await it.get(*request) for request in requests]
        for request in requests:
            refusal = await ask(it, *request, "Prefer: health")
            assert (refusal.status, refusal.headers["connection"]) == (503, "close")
        await stalled.reset()
        for client in waiting:
            answer = await client.answer()
            assert (answer.status, len(answer.body) > 70_000) == (200, True)
        assert it.server.statistics.requests_crowded == len(requests)


async def test_the_client_waits_in_line_for_a_list_once_it_was_refused_twice(monkeypatch):
    async with crowded(wait_s=600) as it, trio.open_nursery() as nursery:
        monkeypatch.setattr(type(it.node), "ready", True)
        post(it.node, HUGE, "huge/1")
        post(it.node, "x" * 70_000, "medium/1")
        stalled = await stall(it, "/v1/records/huge/1")

        async def release():
            await eventually(lambda: it.server.statistics.requests_crowded >= 2)
            await trio.sleep(1.5)  # Nothing signals the third attempt, which follows after 1 s.
            await stalled.reset()

        nursery.start_soon(release)
        with closing(Client(f"http://127.0.0.1:{it.server.port}")) as client:
            listed = await trio.to_thread.run_sync(lambda: list(client.list(prefix="medium/")))
        assert (len(listed), it.server.statistics.requests_crowded) == (1, 2)


@pytest.mark.heavy
async def test_one_address_cannot_take_all_the_room_and_static_files_need_none():
    async with crowded() as it:
        post(it.node, HUGE)
        for source in ("127.0.0.2", "127.0.0.3", "127.0.0.4"):
            await stall(it, "/v1/records", source=source)
        assert (await ask(it, "/v1/records")).status == 503
        static = await ask(it, "/docs")
        assert (static.status, len(static.body) > 64 * 1024) == (200, True)


@pytest.mark.heavy
@pytest.mark.parametrize("target", ["/v1/records", "/listAllRecentData"])
async def test_a_list_that_has_begun_waits_for_room_and_loses_nothing(target, monkeypatch):
    waiting = trio.Event()

    async def wait(self, address, wait=send_budget.SendBudget.wait):
        waiting.set()
        await wait(self, address)

    monkeypatch.setattr(send_budget.SendBudget, "wait", wait)
    monkeypatch.setattr("api.routes.selection.PIECE_RECORDS", 1)
    monkeypatch.setattr("api.core_routes.LISTING_PIECE_RECORDS", 1)
    async with crowded() as it:
        ids = ["a", "b", "huge", "last"]
        for id, text in zip(ids, ["x", "x", HUGE, "x"], strict=True):
            post(it.node, text, id)
        stalled = await stall(it, "/v1/records/huge")
        client = await it.get(target, NDJSON)
        with trio.fail_after(60):
            await waiting.wait()
        await stalled.reset()
        body = (await client.answer()).body
        if target == "/listAllRecentData":
            records = json.loads(body)["data_list"]
        else:
            records = map(json.loads, body.splitlines())
        assert [record["id"] for record in records] == ids


@pytest.mark.parametrize("accept", [JSON, NDJSON])
async def test_a_long_poll_waits_for_room_unless_its_answer_is_small(accept):
    async with crowded() as it:
        stalled = await stall_poll(it, accept)
        large, small = [await it.get(f"{POLL}&prefix={name}/", accept) for name in ("large", "small")]
        elsewhere = await it.get(f"{POLL}&prefix=large/", accept, source="127.0.0.2")
        await polls_are(it, 3)
        post(it.node, "x" * 9000, "large/1")
        post(it.node, "x" * 7500, "small/1")
        assert b'"small/1"' in (await small.answer()).body
        assert b'"large/1"' in (await elsewhere.answer()).body
        await eventually(lambda: it.feeds.statistics.opened["poll"] == 4)  # `large` waits a second time
        await stalled.reset()
        assert b'"large/1"' in (await large.answer()).body
        await eventually(lambda: it.feeds.send_budget.total == 0)


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("accept", [JSON, NDJSON])
@pytest.mark.parametrize("end", ["wait", "stop", "half-close"])
async def test_a_long_poll_without_room_ends_with_503_and_no_empty_page(accept, end):
    async with crowded() as it:
        await stall_poll(it)
        client = await it.get(f"/v1/records?wait={'50ms' if end == 'wait' else '60s'}", accept)
        if end != "wait":
            await polls_are(it, 1)
            assert it.server.statistics.connections_subscribed == 1  # so it takes no place from posts
        if end == "stop":
            it.feeds.close()
        if end == "half-close":
            await client.stream.send_eof()
        answer = await client.answer()
        assert (answer.status, json.loads(answer.body)["code"]) == (503, "busy")


@pytest.mark.heavy
@pytest.mark.parametrize("target", ["/v1/records", "/v1/series"])
async def test_a_page_ends_before_its_records_exceed_the_limit_as_json(target):
    async with crowded() as it:
        for number in range(4):
            client = await it.server.client()
            head = f"PUT /v1/series/{number} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 200000\r\n\r\n"
            assert (await client.ask(head.encode() + b'"' * 200_000)).status == 201
        body = (await ask(it, target)).body
        assert PAGE_BYTES_MAX / 2 < len(body) < PAGE_BYTES_MAX
        assert json.loads(body)["more"]


async def test_a_scan_keeps_no_record_between_its_pieces():
    """A record from the disk is a copy that is not counted, and hundreds of scans may wait for their turn."""
    with closing(make_node()) as node:
        record = post(node, "x")
        references = sys.getrefcount(record)
        scan = Selection(Position()).records(node, Turns())
        async with aclosing(scan):
            assert await anext(scan) == (1, record)
            assert await anext(scan) == (1, None)
            assert sys.getrefcount(record) == references
