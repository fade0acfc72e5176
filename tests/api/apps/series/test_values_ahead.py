"""An acknowledged value or version is the current one, even if its name's newest is ahead of the clock."""

import json

import pytest

from node.admission import PostedRecord
from node.apps.alerts.checks.entries import StoredCheck
from tests.api.access.sites import ADMIN, NDJSON, bearer, ready, site  # noqa: F401 - a fixture
from tests.sim.lasting.cluster import every
from validator import FUTURE_MS_MAX
from validator.floors import OUTDATED, floor_id
from validator.series import is_notice

HOUR_MS = 3_600_000
NAME = "home/door"
VALUE = {"id": "home/new", "raw": "shut", "attributes": {"series": "door"}}


def set_ahead(it, ahead_ms, id="home/old", **attributes):
    posted = PostedRecord("open", id, attributes={"series": "door", **attributes})
    return it.node.admission.submit_many([posted], it.node.wall_ms() + ahead_ms)[0].record


async def put(it):
    return (await it.ask(ADMIN, f"PUT /v1/series/{NAME}", "shut")).body


async def post(it):
    return (await it.ask(ADMIN, "POST /v1/records", VALUE)).body


async def batch(it):
    return (await it.ask(ADMIN, "POST /v1/records", json.dumps(VALUE) + "\n", NDJSON)).body


async def websocket(it):
    return json.dumps(await (await it.websocket("/v1/ws", bearer(ADMIN))).ask(op="post", **VALUE))


routes = pytest.mark.parametrize("route", [put, post, batch, websocket])


@routes
async def test_a_value_follows_one_that_is_up_to_a_day_ahead(route):
    async with site() as it:
        old = set_ahead(it, 23 * HOUR_MS)
        await route(it)
        newest = it.node.newest(NAME)
        assert (newest.raw, newest.time_stamp) == ("shut", old.time_stamp + 1)
        assert it.node.submit(None, "other", None).record.time_stamp < it.node.wall_ms() + FUTURE_MS_MAX


@routes
async def test_beyond_a_day_a_value_is_refused_but_counts_as_a_report(route):
    async with site() as it:
        node = it.node
        set_ahead(it, 25 * HOUR_MS)
        node.plans.report(NAME, StoredCheck(every(3_600, values=True), "late", "back", {}), "broken")
        refusal = json.loads(await route(it))
        assert refusal["code"] == "wrong-clock"
        assert "retract the name" in refusal["detail"]
        assert node.newest(NAME).raw == "open"
        assert node.checks.status(NAME, node.wall_ms()).state == "up"


async def test_a_repeat_of_a_stored_value_succeeds_however_far_it_is_ahead():
    async with site() as it:
        set_ahead(it, 25 * HOUR_MS)
        answer = await it.ask(ADMIN, "POST /v1/records", VALUE | {"id": "home/old", "raw": "open"})
        assert it.node.cluster.census.size == 2  # It still seeks a peer, which would not take the value yet.
        assert (answer.status, json.loads(answer.body)["result"]) == (202, "exists")


@pytest.mark.parametrize("ahead_ms", [300_000, 23 * HOUR_MS, 25 * HOUR_MS])
async def test_a_name_that_is_ahead_is_retracted_and_then_begins_at_the_time_of_the_clock(ahead_ms):
    async with site() as it:
        old = set_ahead(it, ahead_ms)
        await put(it)
        assert await it.status(ADMIN, f"DELETE /v1/series/{NAME}") == 200
        assert it.node.newest(NAME) is it.node.get(old.id) is None
        await put(it)
        assert it.node.newest(NAME).time_stamp < it.node.wall_ms() + 5_000


@pytest.mark.parametrize("ahead_ms", [HOUR_MS, 25 * HOUR_MS])
@pytest.mark.parametrize(
    "line", [f"PUT /{NAME}", f"PUT /{NAME}?tags=x", f"PUT /v1/series/{NAME}?tags=recovered"]
)
async def test_a_message_of_ntfy_and_a_notice_keep_the_time_of_the_clock(line, ahead_ms):
    async with site() as it:
        set_ahead(it, ahead_ms)
        id = json.loads((await it.ask(ADMIN, line, "ring")).body)["id"]
        record = it.node.get(id) or it.node.get(f"home/{id}")
        assert record.time_stamp < it.node.wall_ms() + 5_000


@pytest.mark.parametrize("ahead_ms", [HOUR_MS, 25 * HOUR_MS])
async def test_a_value_does_not_wait_behind_the_failure_of_its_check(ahead_ms, monkeypatch):
    async with site() as it:
        node = it.node
        with monkeypatch.context() as wrong:
            wrong.setattr(node.plans, "_wall_ms", lambda: node.wall_ms() + ahead_ms)
            node.plans.report(NAME, StoredCheck(every(3_600, values=True), "late", "back", {}), "broken")
        assert is_notice(node.series.last_value(NAME))
        await put(it)
        assert node.newest(NAME).time_stamp < node.wall_ms() + 5_000
        assert node.checks.status(NAME, node.wall_ms()).state == "up"


async def test_a_value_replaces_a_scheduled_message_that_is_ahead(monkeypatch):
    async with site() as it:
        node = it.node
        with monkeypatch.context() as wrong:
            wrong.setattr(node.plans, "_wall_ms", lambda: node.wall_ms() + HOUR_MS)
            node.plans.schedule(NAME, PostedRecord("open"), node.wall_ms() + 2 * HOUR_MS)
        assert node.plans.get(NAME)
        await put(it)
        assert node.plans.get(NAME) is None


async def test_a_value_that_is_ahead_gets_its_floor_when_its_time_has_come():
    async with site() as it:
        node, id = it.node, floor_id(OUTDATED, NAME)
        old = set_ahead(it, HOUR_MS)
        await it.ask(ADMIN, f"PUT /v1/series/{NAME}?ttl=1m", "shut")
        assert node.tombstone(id) is None
        node.admission.outdate(old.time_stamp)
        assert node.tombstone(id).time_stamp == old.time_stamp


async def test_a_value_that_a_full_store_refuses_counts_as_a_report_of_now():
    async with site(records_max="100") as it:
        node = it.node
        set_ahead(it, HOUR_MS)
        node.plans.report(NAME, StoredCheck(every(3_600, values=True), "late", "back", {}), "broken")
        node.submit_many([PostedRecord("x")] * 100)
        assert json.loads(await put(it))["code"] == "store-full"
        assert node.checks.last_plan(NAME, node.wall_ms()).planned < node.wall_ms() + 5_000
        assert node.checks.status(NAME, node.wall_ms()).state == "up"
