"""`DELETE /v1/records/{id}`: retract a text. Afterwards no route shows it, and readers learn of it."""

import json
from typing import Any

import pytest

from api import Access, Credentials
from tests.api.live import live, post
from tests.api.nodes import lone_node
from tests.api.rawhttp import eventually
from tests.processes import NodeProcess
from validator import sign


def take_back(node: NodeProcess, id: str) -> dict[str, Any]:
    answer = node.ask("DELETE", f"/v1/records/{id}")
    assert answer.status == 200, answer
    receipt: dict[str, Any] = answer.json()
    return receipt


@pytest.mark.heavy
def test_a_text_that_was_taken_back_is_shown_nowhere() -> None:
    """The answer says from when the id can be used again. Until then, both reading and posting are 410.

    Counters tell texts and tombstones apart.
    """
    with lone_node() as node:
        node.post("secret", "one")
        node.post("other", "two")
        receipt = take_back(node, "one")
        assert (receipt["result"], receipt["held"], receipt["id"]) == ("retracted", True, "one")
        assert "signature" not in receipt  # whoever has it could retract the id again later
        answers = [node.ask(method, "/v1/records/one") for method in ("GET", "HEAD")]
        answers += [node.ask("PUT", "/v1/records/one", text) for text in ("secret", "new")]
        assert [answer.status for answer in answers] == [410] * 4
        assert answers[0].json()["code"] == answers[2].json()["code"] == "retracted"
        assert answers[0].json()["expires_at"] == answers[2].json()["expires_at"] == receipt["expires_at"]
        for path in ("/v1/records", "/listAllRecentData", "/v1/node", "/metrics"):
            assert "secret" not in node.ask("GET", path).body.decode()
        assert [record["id"] for record in node.listing()] == ["two"]
        state = node.get("/v1/node")
        assert (state["records"], state["withdrawals"], state["admission"]["retracted"]) == (1, 1, 1)


def test_it_is_safe_to_repeat_and_shows_a_typing_error() -> None:
    """An id that the node never had can be retracted, because another node may have the text. Then `held` is
    false.
    """
    with lone_node() as node:
        node.post("text", "one")
        assert [take_back(node, id)["held"] for id in ("one", "one", "typo")] == [True, True, False]
        assert node.ask("PUT", "/v1/records/typo", "text").status == 410
        assert node.ask("DELETE", "/v1/records/.media%2F1").json()["code"] == "bad-id"


@pytest.mark.heavy
def test_legacy_clients_only_see_that_the_id_is_taken() -> None:
    """The legacy routes know no tombstones, and cannot retract anything with an empty text."""
    with lone_node() as node:
        node.post("text", "one")
        empty = {"id": "one", "raw": "", "signature": sign("")}
        assert node.ask("POST", "/postNewData", json.dumps(empty)).status == 400
        assert node.get("/v1/records/one")["raw"] == "text"
        take_back(node, "one")
        again = {"id": "one", "raw": "text", "signature": sign("text")}
        answer = node.ask("POST", "/postNewData", json.dumps(again))
        assert (answer.status, answer.json()["msg"]) == (409, "Different raw data with same id")


@pytest.mark.heavy
def test_an_empty_text_never_takes_anything_back() -> None:
    """`failing-command | curl -T - …` must not delete a record."""
    with lone_node() as node:
        node.post("text", "one")
        attempts = [
            node.ask("PUT", "/v1/records/one", ""),
            node.ask("POST", "/v1/records", '{"id":"one","raw":""}', content_type="application/json"),
        ]
        assert [a.json()["code"] for a in attempts] == ["empty-field"] * 2
        assert node.get("/v1/records/one")["raw"] == "text"


@pytest.mark.heavy
def test_who_continues_a_list_is_told_what_was_taken_back() -> None:
    """A client with a cursor may have the text, so it gets the id. A client that begins anew has nothing to
    delete. A cursor from another node counts, too.
    """
    with lone_node() as node:
        for id in ("a/1", "a/2", "b/1"):
            node.post("text", id)
        page = node.get("/v1/records")
        for id in ("a%2F1", "b%2F1"):
            take_back(node, id)
        later = node.get(f"/v1/records?since={page['next']}")
        assert (later["records"], later["retracted"]) == ([], ["a/1", "b/1"])
        assert node.get(f"/v1/records?since={page['next']}&prefix=a/")["retracted"] == ["a/1"]
        first = node.get(f"/v1/records?since={page['next']}&limit=1")
        assert (first["retracted"], first["more"]) == (["a/1"], True)
        assert node.get(f"/v1/records?since={first['next']}")["retracted"] == ["b/1"]
        moved = node.get(f"/v1/records?since={'9' * 12}.5.0")
        assert (moved["reset"], moved["retracted"]) == (True, ["a/1", "b/1"])
        for since in ("all", "1h", "0", "now"):
            assert "retracted" not in node.get(f"/v1/records?since={since}")
        assert "retracted" not in node.get(f"/v1/records?since={later['next']}")


async def test_streams_tell_it_at_once_and_after_an_interruption() -> None:
    """A reader gets the event `retracted`, also if it was away meanwhile. A reader that begins with `all` is
    not told what was retracted before.
    """
    async with live() as it:
        post(it.node, "text", "a/1")
        lines = await it.stream("?since=all&prefix=a/")
        socket = await it.websocket("/v1/ws")
        raw = await it.websocket("/websocket?since=all")
        cursor = (await lines.event())["cursor"]
        assert await raw.text() == "text"
        await socket.ask(op="subscribe")
        assert it.node.retract("a/1").held
        event = await lines.event()
        assert event.keys() == {"event", "id", "time_stamp", "cursor"}
        assert (event["event"], event["id"]) == ("retracted", "a/1")
        told = await socket.json()
        assert (told["event"], told["id"], told["feed"]) == ("retracted", "a/1", "")
        again = await it.stream(f"?since={cursor}")
        assert await again.event() == event
        late = await it.stream("?since=all")
        post(it.node, "news", "b")
        assert (await late.event())["id"] == "b"
        assert await raw.text() == "news"


async def test_a_client_that_is_behind_is_not_sent_the_text_any_more() -> None:
    """The node keeps encoded records for other clients. Those with the text are deleted at once."""
    async with live() as it:
        await it.stream()
        post(it.node, "text", "a")
        first = await it.stream("?since=all")
        assert (await first.event())["raw"] == "text"
        it.node.retract("a")
        post(it.node, "news", "b")
        second = await it.stream("?since=all")
        assert (await second.event())["id"] == "b"


async def test_a_waiting_list_ends_when_a_text_is_taken_back() -> None:
    """A client that can only poll learns of it as soon as the others."""
    async with live() as it:
        record = post(it.node, "text", "a")
        client = await it.get("/v1/records?since=now&wait=60s")
        await eventually(lambda: it.feeds.statistics.open["poll"] == 1)
        it.node.retract(record.id)
        answer = await client.answer()
        assert json.loads(answer.body)["retracted"] == ["a"]


async def test_over_a_websocket_it_is_an_operation_with_the_same_rights() -> None:
    """`{"op":"retract"}` is answered like a post, in the order of the messages."""
    async with live() as it:
        socket = await it.websocket("/v1/ws")
        attributes = {"title": "Door"}
        for message in (
            {"op": "post", "ref": 1, "id": "a", "raw": "text", "attributes": attributes, "ttl": "10m"},
            {"op": "retract", "ref": 2, "id": "a"},
            {"op": "post", "ref": 3, "id": "a", "raw": "text"},
            {"op": "retract", "ref": 4},
        ):
            await socket.say(**message)
        answers = [await socket.json() for _ in range(4)]
        assert [(a["event"], a["ref"], a["status"]) for a in answers] == [
            ("posted", 1, 201),
            ("posted", 2, 200),
            ("posted", 3, 410),
            ("posted", 4, 400),
        ]
        assert (answers[1]["result"], answers[1]["held"]) == ("retracted", True)
        assert answers[0]["expires_at"] - answers[0]["time_stamp"] == 600_000
        assert answers[2]["expires_at"] == answers[1]["expires_at"]
        proxied = await it.websocket("/v1/ws", "X-Forwarded-For: 10.0.0.9")
        assert (await proxied.ask(op="retract", id="a"))["code"] == "local-only"
    readers = Access(credentials=Credentials(write_token=b"x" * 32))
    async with live(access=readers) as it:
        socket = await it.websocket("/v1/ws")
        assert (await socket.ask(op="retract", id="a"))["code"] == "forbidden"
