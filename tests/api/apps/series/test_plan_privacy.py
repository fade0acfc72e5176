"""Who can still get at the text of a plan, and when a cancellation may be acknowledged."""

import json

import pytest

from node.node import Node
from storage import MemoryStore, StoreFull
from tests.api.access.sites import ADMIN, site
from tests.api.apps.ntfy.arrivals import fire
from tests.api.apps.ntfy.client import ask, say
from tests.api.live import live


@pytest.fixture(autouse=True)
def ready(monkeypatch):
    monkeypatch.setattr(Node, "ready", True)


@pytest.mark.parametrize("sent", [False, True])
async def test_the_texts_of_all_plans_are_gone_when_the_retraction_is_answered(sent):
    async with live() as it:
        for text in ("SECRET 1", "SECRET 2"):
            await say(it, "PUT", "/v1/series/home/code?in=30s", text)
        if sent:
            fire(it.node, "home/code")
        answer = await say(it, "DELETE", "/v1/series/home/code?wait=1")
        assert (answer["retracted"], answer["cancelled"]) == (sent, not sent)
        assert [record for record in it.node.page(b"", 100) if "SECRET" in record.raw] == []


async def test_a_full_disk_refuses_to_cancel_a_plan_that_the_node_has_not_heard_of(monkeypatch):
    async with live() as it:
        monkeypatch.setattr(MemoryStore, "trouble", "the disk is full")
        answer = await ask(it, "DELETE", "/v1/series/home/code")
        assert (answer.status, json.loads(answer.body).get("code")) == (507, "not-durable")


async def test_a_full_store_refuses_the_cancellation_but_retracts_the_values(monkeypatch):
    def only_replace(self, record, loser, wall_ms):
        if loser is None:
            raise StoreFull("records", 1)

    async with live() as it:
        await say(it, "PUT", "/v1/series/home/code", "4711")
        monkeypatch.setattr(MemoryStore, "_capacity_left", lambda self: (0, 0))
        monkeypatch.setattr(MemoryStore, "_ensure_capacity", only_replace)
        answer = await ask(it, "DELETE", "/v1/series/home/code")
        problem = json.loads(answer.body)
        assert problem["code"] == "store-full"
        assert "the values are retracted" in problem["detail"]
        assert it.node.series.count("home/code") == 0


async def test_a_repeated_failure_shows_the_plan_of_another_only_to_a_reader():
    async with site() as it:
        poster = it.token("poster", post=("backups/",))
        request = "PUT /v1/series/backups/db?in=1h&back=b&failure=f&id=backups/f1&title=Mine", "mine"
        first = json.loads((await it.ask(poster, *request)).body)
        again = json.loads((await it.ask(poster, *request)).body)
        assert again == first | {"attributes": {"series": "db", "title": "Mine"}}
        other = await it.ask(ADMIN, "PUT /v1/series/backups/db?in=5h&back=b&title=SECRET", "SECRET")
        other, again = json.loads(other.body), await it.ask(poster, *request)
        assert (again.status, json.loads(again.body)["raw"]) == (201, "mine")
        for private in ("SECRET", other["id"], str(other["due_at"])):
            assert private.encode() not in again.body
        assert json.loads((await it.ask(ADMIN, *request)).body) == other | {"warning": first["warning"]}


async def test_repeating_the_sent_message_of_another_does_not_show_its_attributes():
    async with site() as it:
        line = "PUT /v1/series/backups/db?in=30s&id=backups/1"
        assert await it.status(ADMIN, f"{line}&title=SECRET", "text") == 201
        fire(it.node, "backups/db")
        answer = await it.ask(it.token("poster", post=("backups/",)), line, "text")
        assert answer.status == 201
        assert b"SECRET" not in answer.body
