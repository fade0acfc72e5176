"""Readers finish, and miss nothing, while the store changes in each pass of the event loop."""

import json
import random
from contextlib import asynccontextmanager, closing
from itertools import count

import pytest
import trio

from node.admission import PostedRecord
from tests.api.feeds.records import wire
from tests.api.live import live, post
from tests.contracts.stores import LIMITS, TTL_MS, EvictingStore

NDJSON = "Accept: application/x-ndjson"
READERS = 8

# The readers need about a hundred passes of the event loop.
PASSES_MAX = 3000


@pytest.fixture(autouse=True)
def ready(monkeypatch):
    monkeypatch.setattr("node.core.Core.ready", True)


@asynccontextmanager
async def in_each_pass(change):
    async def repeat():
        for _ in range(PASSES_MAX):
            change()
            await trio.lowlevel.checkpoint()
        pytest.fail("the readers do not finish beside the writer")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(repeat)
        yield
        nursery.cancel_scope.cancel()


async def body_of(client):
    answer = await client.answer()
    assert answer.status == 200
    return answer.body


def set_value(node, id, raw):
    (submission,) = node.submit_many([PostedRecord(raw, id, None, {"series": "temp"})])
    assert submission.record is not None


@pytest.mark.parametrize(
    ("request_", "expected"),
    [
        (["/listAllRecentData"], b"wanted"),
        (["/v1/records?prefix=conf/"], b"wanted"),
        (["/v1/records?prefix=conf"], b"wanted"),
        (["/v1/records?prefix=conf/&wait=60s"], b"wanted"),
        (["/v1/records?search=wanted"], b"wanted"),
        (["/v1/records", NDJSON], b"wanted"),
        (["/v1/records?prefix=home/&newest=1"], b"21.5"),
        (["/v1/series/home/temp?history=1"], b"21.5"),
        (["/v1/plots/home/temp"], b"21.5"),
        (["/v1/files"], b'"more":false'),
        (["/v1/topics"], b"conf/"),
        (["/conf,sensor/json?poll=1"], b"wanted"),
    ],
    ids=str,
)
async def test_many_readers_finish_beside_a_writer(request_, expected):
    async with live() as it:
        numbers = count()

        def write():
            set_value(it.node, f"home/{next(numbers)}", "21.5")
            post(it.node, "x", f"sensor/{next(numbers)}")

        for _ in range(300):
            write()
        post(it.node, "wanted", "conf/1")
        async with in_each_pass(write):
            for client in [await it.get(*request_) for _ in range(READERS)]:
                assert expected in await body_of(client)


@pytest.mark.parametrize("request_", [["/listAllRecentData"], ["/v1/records", NDJSON], ["/v1/topics"]])
async def test_a_list_ends_although_posts_come_faster_than_it_is_read(monkeypatch, request_):
    monkeypatch.setattr("api.core_routes.LISTING_PIECE_RECORDS", 1)
    monkeypatch.setattr("api.routes.selection.PIECE_RECORDS", 1)
    monkeypatch.setattr("api.apps.dashboard.topics.PIECE_RECORDS", 1)
    async with live() as it:
        post(it.node, "x", "wanted/1")
        async with in_each_pass(lambda: [post(it.node, "x") for _ in range(2)]):
            assert b"wanted/" in await body_of(await it.get(*request_))


async def test_a_value_that_changes_during_the_scan_is_listed(monkeypatch):
    monkeypatch.setattr("api.routes.selection.PIECE_RECORDS", 5)
    async with live() as it:
        numbers = count()
        for _ in range(100):
            set_value(it.node, f"home/{next(numbers)}", "old")
        async with in_each_pass(lambda: set_value(it.node, f"home/{next(numbers)}", "new")):
            page = json.loads(await body_of(await it.get("/v1/records?newest=1")))
        assert {record["raw"] for record in page["records"]} == {"new"}


@pytest.mark.parametrize(
    "request_",
    [["/v1/records?prefix=conf/&search=contested"], ["/v1/records", NDJSON], ["/conf/json?poll=1"]],
    ids=str,
)
async def test_a_record_that_loses_its_id_during_the_scan_is_listed_by_its_winner(monkeypatch, request_):
    monkeypatch.setattr("api.routes.selection.PIECE_RECORDS", 5)
    monkeypatch.setattr("api.feeds.feed.CHUNK_RECORDS", 10)
    async with live() as it:
        stamps = count(it.node.wall_ms(), -1)

        def replace():
            stamp = next(stamps)
            post(it.node, "filler", f"conf/{stamp}")
            it.node.admit([wire("conf/contested", stamp), wire("other/contested", stamp)], "peer")

        for _ in range(100):
            replace()
        async with in_each_pass(replace):
            assert b'"x"' in await body_of(await it.get(*request_))


@pytest.mark.parametrize("seed", range(8))
async def test_cursors_miss_and_repeat_nothing_beside_posts_retractions_and_expiry(monkeypatch, seed):
    rng = random.Random(seed)
    monkeypatch.setattr("api.routes.selection.PIECE_RECORDS", rng.choice([2, 7, 500]))
    prefix = ["", "a/", "a", "a/b/"][seed % 4]
    with closing(EvictingStore(TTL_MS, LIMITS)) as store:
        async with live(store=store if seed >= 4 else None) as it:
            node, numbers, now_ms = it.node, count(), it.node.wall_ms()
            monkeypatch.setattr(node, "wall_ms", lambda: now_ms)
            ends_ms, retracted = {}, set()
            got, got_retracted, cursor = [], [], "all"

            def living():
                ids = {id for id, end_ms in ends_ms.items() if end_ms > now_ms and id.startswith(prefix)}
                return ids - retracted

            def change():
                nonlocal now_ms
                now_ms += 500
                id = rng.choice(["a/", "a/b/", "ab", "c/"]) + str(next(numbers))
                if rng.random() < 0.15 and (ids := sorted(living())):
                    retracted.add(id := rng.choice(ids))
                    node.admission.retract(id, None, now_ms)
                else:
                    attributes = {"ttl": "10"} if rng.random() < 0.3 else {}
                    (submission,) = node.submit_many([PostedRecord("x", id, None, attributes)])
                    ends_ms[id] = node.ends_at(submission.record)
                node.reader.expire(now_ms, 1)

            async def read_page(options):
                nonlocal cursor
                before = living()
                gone = ends_ms.keys() - before
                client = await it.get(f"/v1/records?prefix={prefix}&since={cursor}&{options}")
                page = json.loads(await body_of(client))
                ids = [record["id"] for record in page["records"]]
                assert gone.isdisjoint(ids)
                got.extend(ids)
                got_retracted.extend(page.get("retracted", []))
                cursor = page["next"]
                assert page["more"] or before & living() <= set(got)

            async with in_each_pass(change):
                for _ in range(15):
                    await read_page(rng.choice(["limit=3", "limit=100", "limit=3&wait=60s", "wait=60s"]))
            await read_page("limit=1000")
            assert got == [id for id in ends_ms if id in got]
            assert len(got_retracted) == len(set(got_retracted))
            assert retracted & set(got) <= set(got_retracted) <= retracted
            assert min(ends_ms.values()) < now_ms
