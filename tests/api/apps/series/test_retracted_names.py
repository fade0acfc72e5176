"""The routes that retract a name or a file also store its floor."""

import json
from urllib.parse import quote

import pytest

from node.node import Node
from storage import MemoryStore, StoreLimits
from tests.api.access.sites import site
from tests.api.apps.ntfy.client import ask, say
from tests.api.live import live
from tests.node.admissions import PEER, TTL_MS, wire
from validator import Record, sign, write_label
from validator.floors import NAME, OUTDATED, floor_id


@pytest.fixture(autouse=True)
def ready(monkeypatch):
    monkeypatch.setattr(Node, "ready", True)


def arrive(node, id, series, time_stamp):
    value = Record.of(id, "21.5", sign("21.5"), time_stamp, write_label({"series": series}), TTL_MS)
    node.admission.admit([wire(value)], PEER, node.wall_ms())


@pytest.mark.parametrize("route", ["series", "files"])
@pytest.mark.parametrize("is_known", [True, False])
async def test_an_older_value_that_arrives_after_the_retraction_is_erased(route, is_known):
    async with live() as it:
        before_ms = it.node.wall_ms()
        if is_known:
            await say(it, "PUT", "/v1/series/w/k", "first")
        assert "warning" not in await say(it, "DELETE", f"/v1/{route}/w/k")
        arrive(it.node, "w/late", "k", before_ms)
        assert (await ask(it, "GET", "/v1/records/w/late")).status == 410
        assert (await say(it, "GET", "/v1/series"))["series"] == []
        await say(it, "PUT", "/v1/series/w/k", "again")
        assert (await say(it, "GET", "/v1/series/w/k"))["raw"] == "again"


async def test_no_route_shows_a_value_between_its_floor_and_its_erasure():
    async with live() as it:
        arrive(it.node, "w/old", "k", it.node.wall_ms() - 1)
        assert "w/" in (await ask(it, "GET", "/v1/topics")).body.decode()
        await say(it, "DELETE", f"/v1/records/{quote(floor_id(NAME, 'w/k'))}")
        assert it.node.store.get("w/old", 0).raw
        for path in ("records", "records/w/old", "series", "series/w/k?history=1", "topics"):
            body = (await ask(it, "GET", f"/v1/{path}")).body.decode()
            assert [text for text in ("21.5", '"w/') if text in body] == [], path
        assert b"message_delete" not in (await ask(it, "GET", "/w/json?poll=1")).body


@pytest.mark.parametrize(("route", "records_max"), [("series", 2), ("files", 1)])  # 2 with a cancellation
async def test_a_retraction_erases_the_text_and_fails_if_only_the_floor_lacks_room(route, records_max):
    async with live(store=MemoryStore(TTL_MS, StoreLimits(records_max=records_max))) as it:
        await say(it, "PUT", "/v1/records/w/k", "text")
        answer = await ask(it, "DELETE", f"/v1/{route}/w/k")
        assert (answer.status, b"may return" in answer.body) == (507, True)
        assert it.node.newest("w/k") is None


@pytest.mark.parametrize("route", ["records", "series", "files"])
async def test_a_final_slash_is_refused_unless_the_node_knows_that_id_or_name(route):
    async with live() as it:
        for id in ("news/a7", "real/"):
            await say(it, "PUT", f"/v1/records/{id}", "text")
        for _ in range(2):
            answer = await ask(it, "DELETE", f"/v1/{route}/news/")
            assert (answer.status, json.loads(answer.body).get("code")) == (409, "is-a-prefix")
            assert (await ask(it, "DELETE", f"/v1/{route}/real/")).status == 200
        assert (it.node.tombstone("news/"), it.node.get("real/")) == (None, None)


@pytest.mark.parametrize("route", ["series", "files"])
async def test_the_wait_covers_the_floor(route, monkeypatch):
    asked = []
    monkeypatch.setattr("node.replication.waiting.Waiter.ask", lambda _, digests: asked.extend(digests))
    async with live() as it:
        await ask(it, "DELETE", f"/v1/{route}/w/k?wait=1&timeout=0.01")
        assert it.node.tombstone(floor_id(NAME, "w/k")).digest in asked


@pytest.mark.parametrize("kind", [NAME, OUTDATED])
@pytest.mark.parametrize(
    ("prefix", "name", "status"),
    [("w/", "w/k", 200), ("w/", "w/" + "k" * 250, 200), ("w/", "x/k", 403), ("w/k~", "w/k", 403)],
)
async def test_a_token_stores_floors_only_for_names_under_its_prefixes(kind, prefix, name, status):
    async with site() as it:
        token = it.token("desk", retract=(prefix,))
        answer = await it.ask(token, f"DELETE /v1/records/{quote(floor_id(kind, name))}")
        assert answer.status == status, json.loads(answer.body)


@pytest.mark.parametrize("query", ["in=1h", "in=1h&back=works"], ids=["plan", "check"])
async def test_only_values_refuses_a_name_that_waits(query):
    async with live() as it:
        await say(it, "PUT", "/v1/series/w/k", "value")
        await say(it, "PUT", f"/v1/series/w/k?{query}", "later")
        before = await say(it, "GET", "/v1/series")
        refused = await ask(it, "DELETE", "/v1/series/w/k?only_values=1")
        assert (refused.status, json.loads(refused.body).get("code")) == (409, "is-waiting")
        assert await say(it, "GET", "/v1/series") == before
        assert it.node.tombstone(floor_id(NAME, "w/k")) is None


async def test_only_values_spares_a_scheduled_message_that_has_not_arrived():
    async with live() as here, live() as there:
        await say(here, "PUT", "/v1/series/w/k", "value")
        await say(there, "PUT", "/v1/series/w/k?in=1h", "later")
        assert (await say(here, "DELETE", "/v1/series/w/k?only_values=1"))["retracted"] == 1
        assert here.node.tombstone(floor_id(NAME, "w/k")) is not None
        there.node.admission.admit(list(map(wire, here.node.page(b"", 100))), PEER, there.node.wall_ms())
        assert there.node.plans.get("w/k").raw == "later"


@pytest.mark.parametrize(
    ("floor_s", "value_s", "is_withheld"), [(30, 31, False), (0, 30, True), (-9, 0, False)]
)
async def test_a_value_just_after_the_floor_of_a_fast_clock_withholds_no_receipt(
    floor_s, value_s, is_withheld
):
    async with live() as it:
        node, now_ms = it.node, it.node.wall_ms()
        floor = node.admission.retract(floor_id(NAME, "w/k"), None, now_ms + floor_s * 1_000).record
        arrive(node, "w/next", "k", now_ms + value_s * 1_000)
        assert node.withholds_receipt(floor.digest) is is_withheld


@pytest.mark.parametrize("size", [220, 221, 256])
async def test_a_value_ahead_withholds_the_receipt_for_a_name_of_any_length(size):
    name, sibling = ("w/".ljust(size - 1, "k") + last for last in "ab")
    async with live() as it:
        node, now_ms = it.node, it.node.wall_ms()
        floors = [node.retract(floor_id(NAME, each)).record for each in (name, sibling)]
        arrive(node, "w/next", name.removeprefix("w/"), now_ms + 30_000)
        assert [node.withholds_receipt(floor.digest) for floor in floors] == [True, False]
        again = node.retract(floor_id(NAME, name)).record
        assert (node.newest(name), node.withholds_receipt(again.digest)) == (None, False)
        node.retract("w/next")
        assert node.floors.long_names == {}
