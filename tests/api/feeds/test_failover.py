"""A feed from `now` on replays nothing older on another node, and misses nothing on its own."""

import json

import pytest

from api.feeds.encodings import NdjsonEncoding
from api.feeds.hub import Feeds
from cluster.protocol.messages import WireRecord
from cluster.service import ClusterService
from node.admission import PostedRecord
from tests.api.feeds.records import wire
from tests.api.live import live, make_node, post


@pytest.fixture(autouse=True)
def ready(monkeypatch):
    monkeypatch.setattr(ClusterService, "ready", True)


@pytest.mark.heavy
async def test_no_cursor_of_a_feed_from_now_replays_older_records() -> None:
    async with live() as a, live() as b:
        a.node.submit_many([PostedRecord("old")] * 300)  # their stamps run ahead of the clock
        page = json.loads((await (await a.get("/v1/records?since=now")).answer()).body)
        stream, socket, raw = await a.stream(), await a.websocket("/v1/ws"), await a.websocket("/websocket")
        cursors = [page["next"], (await socket.ask(op="subscribe"))["cursor"]]
        post(a.node, "new")
        polled = json.loads((await (await a.get(f"/v1/records?since={page['next']}")).answer()).body)
        cursors += [polled["next"], (await stream.event())["cursor"], (await socket.json())["cursor"]]
        assert await raw.text() == "new"
        a.feeds.close()
        cursors.append((await raw.closed())[1])
        held = [record for _, record in a.node.arrivals(0, 1000)]
        b.node.admit([WireRecord(r.id, r.raw, r.signature, r.time_stamp) for r in held], "a")
        for cursor in cursors:
            reset, first = await (await b.stream(f"?since={cursor}")).events(2)
            assert (reset["event"], first["raw"]) == ("reset", "new")


async def test_a_late_record_is_new_on_the_same_node_also_after_a_reconnect() -> None:
    async with live() as it:
        stream = await it.stream()
        it.node.admit([wire("late", it.node.wall_ms() - 3_600_000)], "peer")
        event = await stream.event()
        it.node.admit([wire("later", it.node.wall_ms() - 3_600_000)], "peer")
        again = await it.stream(f"?since={event['cursor']}")
        assert (event["id"], (await again.event())["id"]) == ("late", "later")


async def test_a_fast_clock_of_a_peer_does_not_move_the_start() -> None:
    node = make_node()
    node.admit([wire("ahead", node.wall_ms() + 50_000)], "peer")
    assert Feeds(node).position("now").start_ms <= node.wall_ms()
    node.close()


async def test_feeds_with_different_starts_share_the_encoding() -> None:
    calls = []

    class Counting(NdjsonEncoding):
        def encode(self, events):
            calls.append(events)
            return super().encode(events)

    node = make_node()
    feeds, starts = Feeds(node), [f"{node.boot}.0.{ms:015}" for ms in (1000, 2000)]
    followers = [feeds.follow(feeds.position(start), "", Counting()) for start in starts]
    post(node, starts[0])
    events = [json.loads(feed.next_chunk().data) for feed in followers]
    assert [event["cursor"] for event in events] == [start.replace(".0.", ".1.") for start in starts]
    assert ({event["raw"] for event in events}, len(calls)) == ({starts[0]}, 1)
    node.close()
