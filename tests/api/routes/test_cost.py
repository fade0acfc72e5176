"""A small answer reads about as many records in a large store as in a small one."""

import json

import pytest
import trio

from api.apps.ntfy.message_id import make_id
from api.routes.selection import PIECE_RECORDS
from tests.api.live import live, post
from tests.api.routes.filled import Filled


@pytest.fixture
async def running():
    async with live() as it:
        yield it


@pytest.mark.heavy
@pytest.mark.parametrize("count", [6_000, pytest.param(200_000, marks=pytest.mark.heavy)])
async def test_cost_follows_the_answer(running, count):
    it = Filled(running, count)
    elsewhere = make_id(it.node.wall_ms() - 7_000_000, 1)
    for target, records, visited_max in [
        ("/v1/records?prefix=rare/", 10, 30),
        ("/v1/records?prefix=rare/&before=now", 10, 30),
        ("/v1/records?prefix=none/x", 0, 30),
        ("/v1/records?since=1m", 1, 400),
        ("/v1/records?since=1m&before=now", 1, 400),
        ("/v1/records?since=1m&prefix=busy/", 1, 400),
        ("/v1/records?since=1m&prefix=bu", 1, 400),
        ("/v1/files", 0, 0),
        ("/rare/json?poll=1", 10, 30),
        ("/rare,none/json?poll=1&since=all", 10, 30),
        ("/rare/json?poll=1&since=latest", 1, 30),
        ("/busy/json?poll=1&since=latest", 1, 400),
        ("/rare,busy/json?poll=1&since=latest", 2, 400),
        ("/busy/json?poll=1&since=1m", 1, 400),
        (f"/busy/json?poll=1&since={it.node.wall_ms() // 1000 - 60}", 1, 400),
        (f"/rare/json?poll=1&since={it.rare[0]}", 9, 400),
        (f"/rare/json?poll=1&since={elsewhere}", 9, 700),
        (f"/busy/json?poll=1&since={it.busy[-1]}", 1, 700),
    ]:
        text = await it.get(target)
        assert (text.count('"id":'), max(it.visited, visited_max)) == (records, visited_max), target


@pytest.mark.heavy
async def test_other_tasks_run_while_the_topics_are_counted(running):
    it, steps = Filled(running, 10 * PIECE_RECORDS), []

    async def watch():
        while True:
            before = it.visited
            await trio.lowlevel.checkpoint()
            steps.append(it.visited - before)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch)
        await it.get("/v1/topics")
        await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()
    assert it.visited > 5 * PIECE_RECORDS
    assert 0 < max(steps) <= 2 * PIECE_RECORDS  # trio may reverse the order of tasks between two turns


async def test_the_topics_are_counted_from_the_changes_alone(running):
    it = Filled(running, 3 * PIECE_RECORDS)
    before = json.loads(await it.get("/v1/topics"))["records"]
    it.node.retract("busy/new")
    post(it.node, "x", "rare/1")
    post(it.node, "x", "rare/2")
    assert (json.loads(await it.get("/v1/topics"))["records"], it.visited) == (before + 1, 3)


async def test_the_cursor_of_a_filtered_list_passes_all_other_records(running):
    it = Filled(running, 60)
    for target in ("/v1/records?prefix=rare/", "/v1/files"):
        assert json.loads(await it.get(target))["next"] == f"{it.node.boot}.61.0"


async def test_ndjson_between_two_cursors_is_complete(running):
    it = Filled(running, 60)
    text = await it.get(
        f"/v1/records?prefix=rare/&before=now&since={it.node.boot}.1.0", "Accept: application/x-ndjson"
    )
    assert len(text.splitlines()) == 9


async def test_the_list_of_files_reports_retractions_after_the_cursor(running):
    it = Filled(running, 60)
    page = json.loads(await it.get("/v1/files"))
    assert not page.get("retracted")
    post(it.node, "x", "gone")
    it.node.retract("gone")
    assert json.loads(await it.get(f"/v1/files?since={page['next']}"))["retracted"] == ["gone"]
