"""Routes and feeds of a node that has memory for only two records."""

import json
import tracemalloc
from contextlib import closing

import pytest
import trio

from api import HttpLimits
from api.apps.redis.server import serve_redis
from api.http.state import ServerState
from dayfly.client import Client, NodeRefused
from eventbus import RecordLost
from node.admission import PostedRecord
from node.schema.records import ReceivedRecord
from tests.api.live import live, post
from tests.api.rawhttp import RawClient
from tests.contracts.stores import LIMITS, TTL_MS, EvictingStore
from tests.storage.journals import overwrite, wait_for
from tests.storage.reads import Reads

NDJSON = "Accept: application/x-ndjson"
COUNT = 40
TEXT = "x" * 20_000

# Each has `COUNT` records.
LISTS = [
    ("/v1/records?prefix=logs/",),
    ("/v1/records?prefix=logs/&before=now",),
    ("/v1/records?prefix=logs/&newest=1",),
    ("/v1/records?prefix=logs/", NDJSON),
    ("/v1/series/home/temp?history=1",),
    ("/logs/json?poll=1",),
]


@pytest.fixture
async def it(monkeypatch):
    monkeypatch.setattr("node.core.Core.ready", True)
    with closing(EvictingStore(TTL_MS, LIMITS)) as store:
        async with live(store=store, fast=True) as running:
            yield running


def fill(node, run=""):
    posts = []
    for n in range(COUNT):
        posts.append(PostedRecord(f"{n}{TEXT}", f"logs/{run}{n}", None))
        posts.append(PostedRecord(f"{n}{TEXT}", f"home/{run}{n}", None, {"series": "temp"}))
    node.submit_many(posts)


async def get(it, *request):
    return await (await it.get(*request)).answer()


@pytest.mark.heavy
async def test_topics_and_values_hold_no_texts(it):
    await get(it, "/v1/topics")
    tracemalloc.start()
    try:
        for run in "abc":
            fill(it.node, run)
        post(it.node, TEXT)  # The journal's thread still has its last batch.
        assert json.loads((await get(it, "/v1/topics")).body)["records"] == 3 * COUNT + 2
        texts = [trace for trace in tracemalloc.take_snapshot().traces if 0 < trace.size - len(TEXT) < 100]
    finally:
        tracemalloc.stop()
    assert 1 <= len(texts) <= 5  # the current value is one


@pytest.mark.heavy
@pytest.mark.parametrize("slice_s", [0, 60])
async def test_lists_are_whole_however_short_the_slices_and_read_little_more(it, monkeypatch, slice_s):
    monkeypatch.setattr("storage.journal.rows.SLICE_S", slice_s)
    fill(it.node)
    reads = Reads(it.node.store)
    for request in LISTS:
        reads.count = 0
        assert (await get(it, *request)).body.count(b'"id":') == COUNT, request
        assert COUNT <= reads.count <= COUNT * (1.5 if slice_s else 2), request
    assert len(json.loads((await get(it, "/listAllRecentData")).body)["data_list"]) == 2 * COUNT
    assert (await get(it, "/logs,home/json?poll=1&since=latest")).body.count(b'"message":"39x') == 2
    events = await (await it.stream("?since=all&prefix=logs/")).events(COUNT)
    assert [event["id"] for event in events] == [f"logs/{n}" for n in range(COUNT)]


@pytest.mark.heavy
async def test_an_unreadable_disk_gives_an_error_on_each_route(it):
    fill(it.node)
    Reads(it.node.store).fail()
    targets = ["/listAllRecentData", "/v1/records/logs/1", "/v1/series/logs/1", "/v1/plots/logs/1"]
    targets += ["/v1/topics", "/v1/stream?since=all", "/logs/sse?since=all", "/logs/json?since=latest"]
    for request in [*LISTS, *zip(targets)]:
        answer = await get(it, *request)
        assert (answer.status, b"disk" in answer.body) == (503, True), request
    socket = await it.websocket("/v1/ws")
    await socket.ask(op="subscribe", since="all")
    code, reason = await socket.closed()
    assert (code, reason.partition(":")[0]) == (1013, "unreadable")


async def test_current_values_and_new_records_need_no_disk(it):
    fill(it.node)
    Reads(it.node.store).fail()
    assert json.loads((await get(it, "/v1/series/home/temp")).body)["id"] == "home/39"
    stream = await it.stream()
    post(it.node, "new")
    assert (await stream.event())["raw"] == "new"


@pytest.mark.heavy
async def test_the_current_value_of_a_silent_sensor_needs_no_disk(it, monkeypatch):
    monkeypatch.setattr(it.node.checks, "takes_values", lambda name: True)
    fill(it.node)
    alarm = PostedRecord("no value", "home/alarm", None, {"series": "temp", "tags": "report-missing"})
    it.node.submit_many([alarm])
    reads = Reads(it.node.store)
    assert b'"id":"home/39"' in (await get(it, "/v1/series")).body
    assert reads.count == 0
    it.node.retract("home/39")
    assert json.loads((await get(it, "/v1/series/home/temp")).body)["id"] == "home/38"


@pytest.mark.heavy
async def test_a_list_that_fails_halfway_ends_with_the_error_and_breaks_off(it):
    fill(it.node)
    reads = Reads(it.node.store)
    for request in [("/listAllRecentData",), ("/v1/records", NDJSON), ("/logs/json?poll=1",)]:
        reads.fail(after=COUNT // 2)
        sent = await (await it.get(*request)).rest()
        assert sent.startswith(b"HTTP/1.1 200 ")
        assert b"disk" in sent[-100:]
        assert not sent.endswith(b"0\r\n\r\n")

    def list_both_ways():
        with Client(f"http://127.0.0.1:{it.server.port}") as client:
            reads.fail(after=2 * COUNT - 5)
            with pytest.raises(NodeRefused, match="disk I/O error"):
                list(client.list())
            reads.fail(after=COUNT)
            with client.ask_list("records") as response, pytest.raises(NodeRefused, match="disk I/O error"):
                list(response.items(ReceivedRecord))

    await trio.to_thread.run_sync(list_both_ways)


def damage(node, id, attributes=None):
    """Store a record, and change its text on the disk."""
    node.store.expire(node.wall_ms(), 1)  # The store was opened at another time, and no sweep runs here.
    node.submit_many([PostedRecord(f"intact{TEXT}", id, None, attributes)])
    node.retract(node.submit("scratch", TEXT, None).record.id)  # A retraction empties the write-ahead log.
    path = node.store.report.path
    wait_for(lambda: b"intact" in path.read_bytes() and not node.store.writer._log_dirty)
    overwrite(path.parent, b"intact", b"broken")


@pytest.mark.heavy
@pytest.mark.parametrize("asked", [("/listAllRecentData",), ("/v1/records", NDJSON), ("/logs/json?poll=1",)])
async def test_a_list_that_finds_a_damaged_row_breaks_off_and_the_next_one_warns(it, asked):
    fill(it.node)
    damage(it.node, "logs/bad")
    sent = await (await it.get(*asked, "Connection: close")).rest()
    assert b"disk" in sent[-100:]
    assert not sent.endswith(b"0\r\n\r\n")
    again = await get(it, *asked)
    assert (again.status, again.headers["dayfly-incomplete"]) == (200, "damaged")


@pytest.mark.heavy
async def test_a_short_poll_that_finds_a_damaged_row_warns(it):
    damage(it.node, "logs/bad")
    assert (await get(it, "/logs/json?poll=1")).headers["dayfly-incomplete"] == "damaged"


@pytest.mark.heavy
async def test_a_poll_over_a_websocket_that_finds_a_damaged_row_ends_with_an_error(it):
    damage(it.node, "logs/bad")
    code, reason = await (await it.websocket("/logs/ws?poll=1")).closed()
    assert (code, "damaged" in reason) == (1013, True)


@pytest.mark.heavy
async def test_the_client_is_told_of_a_damaged_row_late_in_its_list(it, caplog):
    fill(it.node)
    damage(it.node, "logs/bad")
    with Client(f"http://127.0.0.1:{it.server.port}") as client:
        await trio.to_thread.run_sync(lambda: list(client.list()))
    assert "has lost records to a damaged disk" in caplog.text


@pytest.mark.heavy
async def test_an_older_value_in_place_of_a_damaged_one_has_the_warning(it):
    fill(it.node)
    damage(it.node, "home/bad", {"series": "temp"})
    await get(it, "/v1/records/home/bad")
    for target in ("/v1/series/home/temp", "/v1/series", "/home/json?poll=1&since=latest"):
        answer = await get(it, target)
        assert (b'"39x' in answer.body, answer.headers.get("dayfly-incomplete")) == (True, "damaged"), target


async def test_a_subscriber_of_redis_is_told_of_an_unreadable_disk(it, nursery):
    port = await nursery.start(serve_redis, it.feeds, ServerState(HttpLimits()), "127.0.0.1:0", None)
    client = await RawClient.connect(port)
    async with client.stream:
        await client.say(b"SUBSCRIBE logs\r\n")
        await client.until(b":1\r\n")
        Reads(it.node.store).fail()
        fill(it.node)
        assert (await client.rest()).startswith(b"-ERR unreadable: ")


async def test_records_that_expire_unread_leave_the_counts(it):
    node = it.node
    fill(node)
    await get(it, "/v1/topics")
    Reads(node.store).fail()
    while len(node):
        assert not node.store.expire(node.wall_ms() + 2 * TTL_MS, 100)
    node.bus.publish(*(RecordLost(stub.seq, stub.key) for stub in node.store.take_lost()))
    for _ in range(2):
        node.series.on_sweep()
    assert node.series.names() == []
    assert json.loads((await get(it, "/v1/topics")).body)["records"] == 0
