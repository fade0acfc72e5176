"""Only the readers that want an event are woken, and subscribers have limits apart from requests."""

import json
import random
from dataclasses import replace

import pytest
import trio

from api import Access, FeedLimits, Feeds, HttpLimits
from api.apps.redis.channels import SubscriberCounts
from api.apps.redis.chunks import ChunkReader
from api.apps.redis.session import RedisSession
from api.errors import Problem
from api.feeds import hub
from api.feeds.encodings import NdjsonEncoding
from api.feeds.notices import NOTICES_MAX
from api.http import send_budget
from eventbus import RecordExpired
from tests.api.live import AUTO_LIMITS, live, make_node, post
from tests.api.rawhttp import eventually


def put(node, id, text="x"):
    return post(node, text, id)


def subscribe(feeds, prefix, address="127.0.0.1"):
    reader, feed = (
        feeds.open("ndjson", address),
        feeds.follow(feeds.position("now"), prefix, NdjsonEncoding()),
    )
    reader.attach(feed)
    assert events(feed) == []
    return reader, feed


def events(feed):
    return [json.loads(line) for chunk in iter(feed.next_chunk, None) for line in chunk.data.splitlines()]


async def test_exactly_the_readers_of_a_record_are_woken_and_miss_nothing():
    node, rng = make_node(), random.Random(1)
    feeds = Feeds(node)
    prefixes = ["", "a", "a/", "a/b", "a/b/", "ab/", ("a/b/", "b/"), "c/"]
    readers = [(prefix, *subscribe(feeds, prefix), []) for prefix in prefixes]
    for number in range(300):
        id = rng.choice(["", "a", "a/", "a/b", "a/b/", "ab/", "b/"]) + str(number)
        put(node, id)
        feeds._deliver()
        for prefix, reader, feed, unread in readers:
            assert reader._wakeup.pending == id.startswith(prefix)
            reader.reset_wakeup()
            unread += [id] * id.startswith(prefix)
            if rng.random() < 0.3:
                assert [event["id"] for event in events(feed)] == unread
                assert int(feed.cursor.split(".")[1]) == number + 1
                unread.clear()
    for _, reader, _, _ in readers:
        reader.close()
    assert (feeds.watches.size, feeds.watches._lengths, feeds.watches._by_prefix) == (0, {}, {})


async def test_notices_of_other_topics_are_not_reported_as_skipped():
    node = make_node()
    feeds = Feeds(node)
    _, feed = subscribe(feeds, "mine/")
    node.bus.publish(*[RecordExpired(put(node, "other/1"))] * (NOTICES_MAX + 1))
    node.bus.publish(RecordExpired(put(node, "mine/1")))
    assert [event["event"] for event in events(feed)] == ["record", "expired"]


async def test_idle_readers_add_no_pause_and_their_prefixes_are_bounded(monkeypatch):
    monkeypatch.setattr(hub, "PREFIXES_MAX", 100)
    node = make_node()
    feeds = Feeds(node, FeedLimits.within(AUTO_LIMITS))
    for number in range(100):
        subscribe(feeds, f"{number}/", f"127.0.0.{1 + number % 2}")
    put(node, "7/a")
    assert feeds._deliver() == 0
    with pytest.raises(Problem, match="100 topics"):
        feeds.open("sse", "127.0.0.1")


async def test_large_chunks_wait_for_room_and_small_ones_do_not(monkeypatch, autojump_clock):
    monkeypatch.setattr(send_budget, "SEND_BYTES_PER_ADDRESS_MAX", 10_000)
    node = make_node()
    feeds = Feeds(node)
    slow, second, small = subscribe(feeds, "big/"), subscribe(feeds, "big/"), subscribe(feeds, "small/")
    elsewhere = subscribe(feeds, "big/", "127.0.0.2")
    put(node, "big/1", "x" * 20_000)
    put(node, "small/1")
    for reader, feed in (slow, small, elsewhere):
        assert (await reader.take(feed)).records == 1

    async def leave():
        await trio.sleep(5)
        slow[0].close()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(leave)
        assert (await second[0].take(second[1])).records == 1
        assert trio.current_time() == 5


@pytest.mark.heavy
async def test_a_crowd_subscribes_at_once_past_the_limits_of_requests():
    limits = replace(AUTO_LIMITS, requests_max=4, connections_per_address_max=2)
    async with live(limits, FeedLimits.within(limits)) as it:
        polls = []

        async def poll():
            polls.append(await it.get("/v1/records?since=now&wait=60s&prefix=a/"))

        async with trio.open_nursery() as nursery:
            for _ in range(30):
                nursery.start_soon(poll)
        await eventually(lambda: it.feeds.statistics.open["poll"] == 30)
        put(it.node, "a/1")
        for client in polls:
            assert (await client.answer()).status == 200
        await polls[0].say(b"GET /v1/records HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        assert (await polls[0].answer()).status == 200
        counts = it.server.statistics
        assert (counts.connections_subscribed, counts.connections_refused) == (29, 0)
        for client in polls:
            await client.stream.aclose()
        await it.server.all_closed()
        assert counts.connections_subscribed == 0


async def test_half_sent_websocket_messages_share_a_limit():
    async with live(HttpLimits(websocket_bytes_max=30_000)) as it:
        half = b"\x01\xfe" + (20_000).to_bytes(2, "big") + bytes(4) + b" " * 20_000
        rest = b"\x80\x8d" + bytes(4) + b'{"op":"ping"}'
        first, second, third = [(await it.websocket("/v1/ws")).client for _ in range(3)]
        await first.say(half + b"\x89\x80" + bytes(4))
        assert await first.take(2) == b"\x8a\x00"  # the pong shows that the half was read
        await second.say(half)
        assert await second.take(4) == b"\x88\x02" + (1013).to_bytes(2, "big")
        await first.stream.aclose()
        await second.stream.aclose()
        await eventually(lambda: it.feeds.statistics.open["ws"] == 1)
        await third.say(half[:2] + (10_000).to_bytes(2, "big") + half[4:10_008] + rest)
        await third.until(b"pong")


async def test_a_redis_subscriber_skips_a_burst_on_other_channels(monkeypatch, autojump_clock):
    # With a real clock, a busy machine can end the time slice of `messages` after the first record.
    node = make_node()
    monkeypatch.setattr(type(node), "ready", True)
    session = RedisSession(Feeds(node), Access(), SubscriberCounts(), ChunkReader(node), "127.0.0.1")
    assert [answer async for answer in session.answers([[b"SUBSCRIBE", b"mine"]])]
    assert not session.is_behind
    put(node, "mine/1", "first")
    for number in range(600):
        put(node, f"other/{number}")
    put(node, "mine/2", "second")
    assert [message.split()[-1] for message in session.messages()[1]] == [b"first", b"second"]
    assert not session.is_behind
