"""`GET /v1/stream` and `GET /v1/records?wait=`: receive records as they arrive, and continue later."""

import json

import pytest
import trio
from structlog.testing import capture_logs

from api import FeedLimits, HttpLimits
from api.errors import Problem
from api.feeds.cursor import make_cursor
from api.feeds.notices import NOTICES_MAX
from eventbus import PeerDown, PeerUp, RecordExpired, RecordSuperseded
from node.process.clock import system_wall_ms
from node.settings.config import load
from node.settings.sources import gather
from tests.api.live import WebSocket, live, post
from tests.api.rawhttp import eventually


@pytest.mark.heavy
@pytest.mark.also_https(quick=True)
async def test_a_reader_gets_what_is_posted_from_now_on_in_order() -> None:
    """A stream sends only new records, each once, with a cursor from which the client can continue."""
    async with live() as it:
        post(it.node, "before")
        lines = await it.stream()
        made = [post(it.node, f"raw {i}") for i in range(300)]
        events = await lines.events(300)
        assert {e["event"] for e in events} == {"record"}
        assert [e["id"] for e in events] == [r.id for r in made]
        assert [e["digest"] for e in events] == [r.digest.hex() for r in made]
        later = await it.stream(f"?since={events[249]['cursor']}")
        assert [e["id"] for e in await later.events(50)] == [r.id for r in made[250:]]


@pytest.mark.also_https
async def test_the_same_stream_comes_as_server_sent_events() -> None:
    """Browsers can read the stream with `EventSource`.

    The event ids are cursors, which the browser sends back when it reconnects.
    """
    async with live() as it:
        client = await it.get("/v1/stream?prefix=a/")
        head = await client.until(b"\r\n\r\n")
        assert b"content-type: text/event-stream; charset=utf-8\r\n" in head
        assert b"cache-control: no-store, no-transform\r\n" in head
        start = (await client.until(b"\n\n\r\n")).decode().partition(": keep-alive\nid: ")[2].strip()
        assert start.startswith(f"{it.node.boot}.0.")
        post(it.node, "no", "b/1")
        record = post(it.node, "line\nbreak\r\n", "a/1")
        text = (await client.until(b"\n\n\r\n")).partition(b"\r\n")[2].decode()
        cursor = start.replace(".0.", ".2.")
        first, second, third = text.splitlines()[:3]
        assert (first, second) == (f"id: {cursor}", "event: record")
        assert json.loads(third.removeprefix("data: "))["raw"] == "line\nbreak\r\n"
        again = await it.stream("?since=all&prefix=a/", f"Last-Event-ID: {start}")
        assert (await again.event())["id"] == record.id


async def test_a_cursor_of_another_start_is_a_reset_and_begins_with_the_oldest() -> None:
    """After a node has restarted, its clients get all records again.

    The ids show which ones they already know.
    """
    async with live() as it:
        post(it.node, "x", "one")
        lines = await it.stream(f"?since={make_cursor('0' * 12, 77, 0)}")
        reset, record = await lines.events(2)
        assert reset == {"event": "reset", "cursor": make_cursor(it.node.boot, 0, 0)}
        assert (record["event"], record["id"]) == ("record", "one")


async def test_a_stream_has_events_about_records_and_peers() -> None:
    """Clients with a prefix get no events about other ids. Events about peers go to all clients."""
    async with live() as it:
        lines = await it.stream("?prefix=a")
        a, b = post(it.node, "1", "a"), post(it.node, "2", "b")
        assert (await lines.event())["id"] == "a"
        it.node.bus.publish(
            RecordExpired(a),
            RecordExpired(b),
            RecordSuperseded(a, b),
            PeerUp("00", "amber"),
            PeerDown("00", "amber", "gone"),
        )
        expired, superseded, up, down = await lines.events(4)
        cursor = expired["cursor"]
        assert cursor.startswith(f"{it.node.boot}.2.")
        digest = a.digest.hex()
        assert expired == {
            "event": "expired",
            "id": "a",
            "digest": digest,
            "time_stamp": a.time_stamp,
            "cursor": cursor,
        }
        assert superseded == {
            "event": "superseded",
            "id": "a",
            "digest": digest,
            "loser": b.digest.hex(),
            "cursor": cursor,
        }
        assert up == {"event": "peer", "peer": "00", "name": "amber", "state": "up", "cursor": cursor}
        assert down == {**up, "state": "down", "reason": "gone"}


@pytest.mark.heavy
async def test_too_many_notices_never_cost_a_record() -> None:
    """Notices are events about peers and expired records.

    If too many come at once, some are dropped, and clients are told. Records are never dropped.
    """
    async with live() as it:
        lines = await it.stream()
        it.node.bus.publish(*[PeerUp("00", "amber")] * (NOTICES_MAX + 1))
        post(it.node, "x", "a")
        assert [e["event"] for e in await lines.events(2 + NOTICES_MAX)][:3] == ["record", "skipped", "peer"]
        post(it.node, "y", "b")
        assert (await lines.event())["id"] == "b"


async def test_shared_data_shows_no_expired_records(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients share prepared data. It must not be used after a record in it has expired."""
    now_ms = system_wall_ms()
    monkeypatch.setattr("node.process.clock._wall_ms", lambda: now_ms)
    async with live(ttl="1s") as it:
        start = make_cursor(it.node.boot, 0, 0)
        record = post(it.node, "short", "s")
        first = await it.stream(f"?since={start}")
        assert (await first.event())["id"] == "s"
        now_ms = it.node.ends_at(record)
        second = await it.stream(f"?since={start}")
        it.node.bus.publish(PeerUp("00", "mark"))
        assert (await second.event())["event"] == "peer"


@pytest.mark.also_https
async def test_a_long_poll_answers_when_something_comes_or_the_time_is_over() -> None:
    """With `wait`, the answer comes with the first new record, or as an empty page after the timeout."""
    async with live() as it:
        idle = await it.get("/v1/records?since=now&wait=50ms")
        assert json.loads((await idle.answer()).body)["records"] == []
        client = await it.get("/v1/records?since=now&prefix=p&wait=30s")
        await eventually(lambda: it.feeds.statistics.open["poll"] == 1)
        post(it.node, "no", "q")
        post(it.node, "yes", "p")
        page = json.loads((await client.answer()).body)
        assert [r["id"] for r in page["records"]] == ["p"]
        assert page["next"].startswith(f"{it.node.boot}.2.")
        assert it.feeds.statistics.open["poll"] == 0
        assert (await (await it.get("/v1/records?wait=61s")).answer()).status == 400


async def test_lines_can_be_waited_for_as_a_page_can() -> None:
    """`wait` also works for NDJSON. The answer has all records that arrived together with the first."""
    async with live() as it:
        idle = await it.get("/v1/records?since=now&wait=50ms", "Accept: application/x-ndjson")
        assert (await idle.answer()).body == b""
        client = await it.get("/v1/records?since=now&wait=30s", "Accept: application/x-ndjson")
        await eventually(lambda: it.feeds.statistics.open["poll"] == 1)
        post(it.node, "one", "a")
        post(it.node, "two", "b")
        lines = (await client.answer()).body.splitlines()
        assert [json.loads(line)["id"] for line in lines] == ["a", "b"]


async def test_feeds_beyond_the_limit_are_refused_and_places_come_back() -> None:
    """The number of feeds is limited, in total and for each client address."""
    async with live(feed_limits=FeedLimits(feeds_max=3, feeds_per_address_max=2)) as it:
        first, second = await it.stream(), await it.websocket("/websocket")
        assert (await (await it.get("/v1/stream")).answer()).status == 503
        third = await it.stream(source="127.0.0.2")
        full = await (await it.get("/v1/records?since=now&wait=1s", source="127.0.0.3")).answer()
        assert (full.status, full.headers["retry-after"]) == (503, "5")
        assert it.feeds.statistics.refused == 2
        for client in (first.client, second.client, third.client):
            await client.stream.aclose()
        await eventually(lambda: not +it.feeds.statistics.open)
        head = await it.server.client()
        await head.say(b"HEAD /v1/stream HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        assert (await head.answer(head_only=True)).status == 200
        await eventually(lambda: not +it.feeds.statistics.open)
        await it.stream()


async def test_the_share_of_an_address_follows_the_connections_and_a_refusal_is_logged_once() -> None:
    settings = load(gather({"connections_max": ["1600"]}, {}, None))
    limits = FeedLimits.within(HttpLimits(settings.connections_max, requests_max=settings.requests_max))
    async with live(feed_limits=limits) as it:
        for _ in range(150):
            it.feeds.open("sse", "192.0.2.1")
        with capture_logs() as logs:
            for _ in range(3):
                with pytest.raises(Problem, match="busy"):
                    it.feeds.open("sse", "192.0.2.1")
        (line,) = logs
        assert ("--trusted-proxy" in line["event"], line["limit"], line["client"]) == (True, 150, "192.0.2.1")


async def test_the_addresses_of_one_ipv6_network_share_their_places() -> None:
    """All addresses of one IPv6 network share a limit.

    Otherwise one machine with many addresses could use up all places.
    """
    async with live(feed_limits=FeedLimits(feeds_per_address_max=2)) as it:
        first, _ = (it.feeds.open("sse", f"2001:db8::{host}") for host in (1, 2))
        with pytest.raises(Problem, match="busy"):
            it.feeds.open("sse", "2001:db8::3")
        it.feeds.open("sse", "2001:db8:0:1::3")
        first.close()
        it.feeds.open("sse", "2001:db8::3")


@pytest.mark.also_https
async def test_a_silent_stream_sends_signs_of_life_with_its_cursor() -> None:
    """A stream without records regularly sends a sign of life.

    Its cursor moves past unwanted records, so the node need not read them again.
    """
    async with live(feed_limits=FeedLimits(keep_alive_s=0.05)) as it:
        lines = await it.stream("?prefix=a")
        post(it.node, "no", "b")
        while not (event := await lines.event())["cursor"].startswith(f"{it.node.boot}.1."):
            assert event["event"] == "keepalive"


@pytest.mark.heavy
async def test_a_stream_without_wanted_records_sends_signs_of_life(virtual_clock: trio.abc.Clock) -> None:
    """Records with other prefixes arrive all the time. The client still gets its signs of life."""
    async with live(feed_limits=FeedLimits(keep_alive_s=0.2)) as it, trio.open_nursery() as nursery:
        lines = await it.stream("?prefix=a")

        async def post_others() -> None:
            while True:
                post(it.node, "no")
                await trio.sleep(0.02)

        nursery.start_soon(post_others)
        events = await lines.events(3)
        assert {e["event"] for e in events} == {"keepalive"}
        assert len({e["cursor"] for e in events}) == 3
        post(it.node, "yes", "a")
        while (event := await lines.event())["event"] == "keepalive":
            pass
        assert event["id"] == "a"
        nursery.cancel_scope.cancel()


@pytest.mark.also_https
async def test_feeds_end_at_once_when_the_node_stops() -> None:
    """When the node stops, an HTTP stream ends normally, and a WebSocket is closed with a cursor."""
    async with live() as it:
        lines, socket = await it.stream(), await it.websocket("/websocket")
        post(it.node, "x")
        assert (await lines.event())["raw"] == "x"
        assert await socket.text() == "x"
        it.feeds.close()
        code, cursor = await socket.closed()
        assert (code, cursor.rpartition(".")[0]) == (1001, f"{it.node.boot}.1")
        assert (await lines.client.until(b"0\r\n\r\n")) == b"0\r\n\r\n"
        await socket.client.stream.aclose()
        assert await it.server.stop() < HttpLimits().graceful_timeout_s


@pytest.mark.heavy
@pytest.mark.also_https
async def test_clients_that_do_not_read_are_disconnected_and_others_miss_nothing(
    virtual_clock: trio.abc.Clock,
) -> None:
    """Two of 12 clients never read. The node disconnects them, and the others get every record in order.

    tests/system/test_feeds.py does the same with 5 of 50 clients.
    """
    async with live(HttpLimits(write_timeout_s=0.5, linger_timeout_s=0.3, vanished_timeout_s=300)) as it:
        deaf = [await it.websocket("/websocket", receive_buffer=4096) for _ in range(2)]
        readers = [await it.websocket("/websocket") for _ in range(10)]
        raws = [f"{number:04}" + "x" * 5000 for number in range(1500)]

        async def read(reader: WebSocket) -> None:
            assert [await reader.text() for _ in raws] == raws

        async with trio.open_nursery() as nursery:
            for reader in readers:
                nursery.start_soon(read, reader)
            for raw in raws:
                post(it.node, raw)
                await trio.lowlevel.checkpoint()
        await eventually(lambda: it.feeds.statistics.cut["raw"] == len(deaf))
        assert it.feeds.statistics.open["raw"] == len(readers)


@pytest.mark.heavy
@pytest.mark.also_https
async def test_a_client_that_did_not_read_can_continue_without_loss(virtual_clock: trio.abc.Clock) -> None:
    """A client that was disconnected because it did not read can continue from its last cursor."""
    async with live(HttpLimits(write_timeout_s=0.3, linger_timeout_s=0.3, vanished_timeout_s=300)) as it:
        lines = await it.stream(receive_buffer=4096)
        made = [post(it.node, "x" * 10_000, f"{i:04}") for i in range(1500)]
        with trio.fail_after(8):
            await eventually(lambda: it.feeds.statistics.cut["ndjson"] == 1)
        seen: list[str] = []
        cursor = ""
        try:
            while True:
                event = await lines.event()
                seen.append(event["id"])
                cursor = event["cursor"]
        except AssertionError, ValueError:
            pass
        rest = await it.stream(f"?since={cursor}" if cursor else "?since=all")
        seen += [e["id"] for e in await rest.events(len(made) - len(seen))]
        assert seen == [r.id for r in made]
