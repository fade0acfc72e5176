"""Feeds of current values (`newest=1`), and floors on the ordinary feed."""

import json
from contextlib import closing
from types import SimpleNamespace

import pytest

from api import Feeds
from api.access.grant import ALL
from api.feeds import current
from api.feeds.current import CurrentFeed
from api.feeds.encodings import NdjsonEncoding, RetractedEvent
from api.feeds.resume import Replay
from eventbus import RecordExpired
from node.admission import PostedRecord
from tests.api.access.sites import ADMIN, bearer, ready, site  # noqa: F401 - a fixture
from tests.api.live import make_node, post
from tests.contracts.stores import LIMITS, STORES, TTL_MS
from validator.floors import NAME, floor_id

AS_ADMIN = bearer(ADMIN)


async def put(it, name, raw, query=""):
    answer = await it.ask(ADMIN, f"PUT /v1/series/{name}{query}", raw)
    assert answer.status == 201, answer.body
    return json.loads(answer.body)["id"]


async def retract(it, path):
    assert await it.status(ADMIN, f"DELETE {path}") == 200


def brief(event):
    return " ".join(filter(None, (event["event"], event.get("name"), event.get("raw"))))


async def told(lines, count=1):
    return [brief(event) for event in await lines.events(count)]


class Screen:
    """A client of a feed, without a socket."""

    def __init__(self, feeds, prefixes=ALL):
        self.feed = CurrentFeed(feeds.current, prefixes, None, NdjsonEncoding())
        self.reader = feeds.open("ndjson", "127.0.0.1")
        self.reader.attach(self.feed)

    def step(self):
        chunk = self.feed.next_chunk()
        return [brief(json.loads(line)) for line in chunk.data.splitlines()] if chunk else []

    def read(self):
        events = self.step()
        while self.feed.is_behind:
            events += self.step()
        return events


def feeds_of(node):
    feeds = Feeds(node)
    feeds.current.series_names = node.series.names
    return feeds


def set_values(node, count, names):
    for start in range(0, count, 500):
        numbers = range(start, min(start + 500, count))
        posts = [PostedRecord(str(n), f"a/v{n}", None, {"series": f"n{n % names}"}) for n in numbers]
        node.admission.submit_many(posts, node.wall_ms())


@pytest.mark.parametrize("way", ["stream", "websocket"])
async def test_the_values_come_first_and_then_each_change(way):
    async with site() as it:
        await put(it, "news/a", "outdated")
        await put(it, "news/a", "first")
        await put(it, "other/a", "elsewhere")
        post(it.node, "plain", "news/p")
        if way == "stream":
            take = (await it.stream("?newest=1&prefix=news/", AS_ADMIN)).event
        else:
            socket = await it.websocket("/v1/ws", AS_ADMIN)
            answer = await socket.ask(op="subscribe", feed="f", prefix="news/", newest=True)
            assert answer == {"event": "subscribed", "feed": "f", "newest": True}
            take = socket.json

        async def expect(*lines):
            assert [brief(await take()) for _ in lines] == [*lines]

        await expect("value news/a first", "value news/p plain", "caught-up")
        wrong = await put(it, "news/a", "wrong")
        await expect("value news/a wrong")
        await retract(it, f"/v1/records/{wrong}")
        await expect("value news/a first")
        delete = json.loads((await it.ask(ADMIN, "DELETE /news/a")).body)
        await expect("removed news/a")
        await retract(it, f"/v1/records/news/{delete['id']}")
        await expect("value news/a first")
        await retract(it, "/v1/series/news/a")
        await retract(it, "/v1/records/news/p")
        await expect("removed news/a", "removed news/p")


async def test_server_sent_events_have_no_ids_and_the_answer_is_marked():
    async with site() as it:
        await put(it, "a/b", "1")
        client = await it.get("/v1/stream?newest=1", AS_ADMIN, "Last-Event-ID: junk")
        sent = await client.until(b"event: caught-up\n")
    assert b"\r\ndayfly-newest: 1\r\n" in sent
    assert b"\nevent: value\n" in sent
    assert b"\nid:" not in sent


async def test_what_the_feed_cannot_do_is_refused():
    async with site() as it:
        for query in ("1&since=all", "1&checkpoint=new", "yes", "1&name=a/b&prefix=c/"):
            assert await it.status(ADMIN, f"GET /v1/stream?newest={query}") == 400
        socket = await it.websocket("/v1/ws", AS_ADMIN)
        for field in ({"since": "all"}, {"checkpoint": "new"}, {"batch": 2}):
            assert (await socket.ask(op="subscribe", newest=True, **field))["status"] == 400


async def test_a_node_that_is_copying_refuses(monkeypatch):
    async with site() as it:
        monkeypatch.setattr(type(it.node), "ready", False)
        monkeypatch.setattr(type(it.node.cluster), "is_copying", True)
        assert await it.status(ADMIN, "GET /v1/stream?newest=1") == 503
        socket = await it.websocket("/v1/ws", AS_ADMIN)
        assert (await socket.ask(op="subscribe", newest=True))["code"] == "catching-up"
        lines = await it.stream("?newest=1&partial=1", AS_ADMIN)
        assert await lines.event() == {"event": "caught-up", "trouble": "behind"}


@pytest.mark.parametrize("query", ["", "&prefix=home/", "&name=home/temp", "ws"])
async def test_a_limited_token_gets_its_names_whatever_their_ids_and_no_others(query):
    async with site() as it:
        token = it.token("screen", read=("home/te",))

        async def set_others():
            await put(it, "office/temp", "secret")
            await put(it, "home/door", "secret", "?id=home/te" + str(len(it.node)))
            await put(it, "home/lock", "secret")
            await retract(it, "/v1/series/home/lock")

        await set_others()
        await put(it, "home/temp", "20")
        if query == "ws":
            socket = await it.websocket("/v1/ws", bearer(token))
            assert (await socket.ask(op="subscribe", prefix="office/", newest=True))["status"] == 403
            await socket.ask(op="subscribe", newest=True)
            take = socket.json
        else:
            take = (await it.stream(f"?newest=1{query}", bearer(token))).event
        assert [brief(await take()) for _ in range(2)] == ["value home/temp 20", "caught-up"]
        await set_others()
        await put(it, "home/temp", "21")
        assert brief(await take()) == "value home/temp 21"
        await retract(it, "/v1/series/home/door")
        await retract(it, "/v1/series/home/temp")
        assert brief(await take()) == "removed home/temp"
        for refused in ("prefix=office/", "name=home/door"):
            assert await it.status(token, f"GET /v1/stream?newest=1&{refused}") == 403


@pytest.mark.parametrize(("read", "query"), [("home/", "&name=home/temp"), ("home/te", "")])
async def test_a_floor_is_a_retraction_with_a_name_for_those_who_may_read_it(read, query):
    async with site() as it:
        token = it.token("reader", read=(read,))
        lines = await it.stream(f"?since=now{query}", bearer(token))
        for name in ("office/temp", "home/door", "home/temp"):
            await retract(it, f"/v1/series/{name}")
        while "name" not in (event := await lines.event()):
            assert event["id"].startswith(read)
        assert brief(event) == "retracted home/temp"
        assert event["time_stamp"] == it.node.floors.retracted_ms("home/temp")


async def test_feeds_and_polls_leave_out_the_floor_of_an_outdated_value():
    async with site() as it:
        start = (await it.get_json(ADMIN, "/v1/records"))["next"]
        await put(it, "a/b", "long")
        await put(it, "a/b", "short", "?ttl=60")
        assert it.node.floors.ended_ms("a/b")
        post(it.node, "last")
        lines = await it.stream(f"?since={start}", AS_ADMIN)
        assert await told(lines, 3) == ["record long", "record short", "record last"]
        assert not (await it.get_json(ADMIN, f"/v1/records?since={start}")).get("retracted")


async def test_a_check_that_begins_to_take_values_changes_the_value():
    async with site() as it:
        await put(it, "jobs/a", "value")
        await put(it, "jobs/a", "notice", "?tags=report-missing")
        lines = await it.stream("?newest=1", AS_ADMIN)
        assert await told(lines, 2) == ["value jobs/a notice", "caught-up"]
        assert await it.status(ADMIN, "PUT /v1/series/jobs/a?in=1h&values=1", "alarm") < 300
        assert await told(lines) == ["value jobs/a value"]


async def test_a_feed_ends_with_the_reason_if_its_names_have_no_room(monkeypatch):
    monkeypatch.setattr(current, "NAMES_MAX", 8)  # six for one address
    async with site() as it:
        set_values(it.node, 4, 4)
        first = await it.stream("?newest=1", AS_ADMIN)
        assert (await told(first, 5))[-1] == "caught-up"
        second = await it.stream("?newest=1", AS_ADMIN)
        assert "6 names in feeds of current values" in (await second.event())["detail"]
        socket = await it.websocket("/v1/ws", AS_ADMIN)
        await socket.ask(op="subscribe", newest=True)
        assert (await socket.closed())[0] == 1013
        await put(it, "a/n0", "a change needs no room")
        assert await told(first) == ["value a/n0 a change needs no room"]
        assert it.feeds.current.names.total == 4
        set_values(it.node, 7, 7)
        assert await told(first) == ["refused"]
        assert it.feeds.current.names.total == 0


@pytest.mark.parametrize("kind", STORES)
async def test_the_first_pass_reads_no_outdated_value(kind, monkeypatch):
    monkeypatch.setattr(current, "WINDOW_SEQS", 64)
    with closing(STORES[kind](TTL_MS, LIMITS)) as store:
        node = make_node(store)
        post(node, "first", "a/p1")
        set_values(node, 300, 2)
        post(node, "last", "a/p2")
        read, arrivals_at = [], node.arrivals_at
        monkeypatch.setattr(
            node, "arrivals_at", lambda seqs, **how: read.extend(seqs) or arrivals_at(seqs, **how)
        )
        values = ["value a/n0 298", "value a/n1 299", "value a/p1 first", "value a/p2 last"]
        assert Screen(feeds_of(node), ("a/",)).read() == [*values, "caught-up"]
        assert len(read) == 2 or not node.reader.has_indexes


async def test_steady_changes_do_not_put_off_caught_up(monkeypatch):
    monkeypatch.setattr(current, "CHUNK_RECORDS", 2)
    node = make_node()
    set_values(node, 6, 6)
    screen, events = Screen(feeds_of(node)), []
    for step in range(20):
        for n in range(3):
            post(node, "x", f"new/{step}/{n}")
        events += screen.step()
    assert events.count("caught-up") == 1


async def test_a_clock_that_is_set_back_revives_a_value(monkeypatch):
    node = make_node()
    feeds, now = feeds_of(node), node.now()
    record = post(node, "text", "a")
    screen = Screen(feeds)
    assert screen.read() == ["value a text", "caught-up"]

    def set_clock(by_ms):
        monkeypatch.setattr(node, "now", lambda: type(now)(now.s, now.wall_ms + by_ms))
        monkeypatch.setattr(node.series, "_wall_ms", lambda: now.wall_ms + by_ms)

    set_clock(2 * node.config.ttl_ms)
    node.bus.publish(RecordExpired(record))
    assert screen.read() == ["removed a"]
    feeds.current.check()
    assert screen.read() == []
    set_clock(0)
    feeds.current.check()
    assert screen.read() == ["value a text"]
    screen.reader.close()
    assert (feeds.current.feeds, feeds.current.names.total, feeds.watches.size) == ({}, 0, 0)


async def test_a_replay_from_a_checkpoint_has_the_floor_and_not_the_text_below_it():
    node = make_node()
    node.admission.store_tombstone = lambda *_: False  # As with ed25519, the node can only hide the text.
    post(node, "withdrawn", "a/b")
    node.admission.retract(floor_id(NAME, "a/b"), None, node.wall_ms(), name="a/b")
    feeds = Feeds(node)
    survey = SimpleNamespace(span=SimpleNamespace(cutoff_ms=node.wall_ms() + 60_000))
    replay = Replay(node, feeds._chunks, ALL, ALL, feeds.position("all"), survey, None)
    events = [event for step in replay.old_records(b"", b"\xff") for event in step.events]
    assert [(type(event), event.name) for event in events] == [(RetractedEvent, "a/b")]
