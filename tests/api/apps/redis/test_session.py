"""Which records a subscriber gets as messages, and what its subscriptions take from the node."""

from contextlib import closing

import pytest

from api import Access, Feeds
from api.access.grant import Grant
from api.apps.redis.channels import SubscriberCounts
from api.apps.redis.chunks import ChunkReader
from api.apps.redis.resp import RespError
from api.apps.redis.session import RedisSession
from api.feeds import hub
from cluster.protocol.codec import wire_record
from cluster.protocol.engine_io import Now
from node.admission import PostedRecord
from node.node import Node
from storage import StoreLimits, open_store
from tests.api.live import make_node, post
from validator import Record, sign


@pytest.fixture(autouse=True)
def ready(monkeypatch):
    monkeypatch.setattr(Node, "ready", True)


async def ask(session, *words):
    return b"".join([answer async for answer in session.answers([list(words)])])


async def subscriber(feeds, *channels, chunks=None):
    session = RedisSession(
        feeds, Access(), SubscriberCounts(), chunks or ChunkReader(feeds.node), "127.0.0.1"
    )
    assert (await ask(session, b"SUBSCRIBE", *channels)).startswith(b"*3")
    return session


def payloads(session):
    found = []
    while session.is_behind:
        found += [message.split()[-1] for message in session.messages()[1]]
    return found


def copy_from_peer(node, text, age_s, label=""):
    """Store a record that was stamped `age_s` before the node's start."""
    stamp = node.started.wall_ms - age_s * 1000
    record = Record.of(f"news/{text}", text, sign(text), stamp, label)
    assert node.admission.admit([wire_record(record)], "peer", node.wall_ms()).stored


async def test_a_node_that_started_empty_does_not_repeat_the_day():
    node = make_node()
    session = await subscriber(Feeds(node), b"news")
    copy_from_peer(node, "yesterday", 80_000)
    copy_from_peer(node, "older", 61)
    copy_from_peer(node, "recent", 59)
    copy_from_peer(node, "planned", 3600, f"planned: {node.started.wall_ms - 7_200_000}\n")
    copy_from_peer(node, "alarm", 3600, "tags: report-missing\n")
    assert payloads(session) == [b"recent", b"planned", b"alarm"]


@pytest.mark.parametrize(("restored", "expected"), [(0, []), (1, [b"missed"])])
async def test_a_node_with_its_records_delivers_all_that_it_has_missed(tmp_path, restored, expected):
    with closing(open_store(86_400_000, StoreLimits(), tmp_path)) as store:
        for _ in range(restored):
            post(make_node(store), "saved")
    with closing(open_store(86_400_000, StoreLimits(), tmp_path)) as store:
        node = make_node(store)
        session = await subscriber(Feeds(node), b"news")
        copy_from_peer(node, "missed", 3600)
        assert payloads(session) == expected


@pytest.mark.parametrize("step_s", [-3600, 3600], ids=["set back", "asleep"])
async def test_a_step_of_the_clock_hides_no_new_message(monkeypatch, step_s):
    node = make_node()
    session = await subscriber(Feeds(node), b"news")
    monkeypatch.setattr(node, "now", lambda: Now(node.started.s + 1, node.started.wall_ms + step_s * 1000))
    copy_from_peer(node, "new", max(-step_s, 0))
    assert payloads(session) == [b"new"]


async def test_only_the_ports_own_type_is_decoded():
    node = make_node()
    session = await subscriber(Feeds(node), b"a")
    own, of_ntfy = "application/octet-stream;redis;base64", "application/octet-stream;base64"
    posts = [("/wAB", {"type": own}), ("/wAB", {"type": of_ntfy}), ("/wAB", {"title": own})]
    posts += [("no-base64", {"type": own}), ("ü", {"type": own})]
    node.submit_many([PostedRecord(raw, f"a/{n}", None, given) for n, (raw, given) in enumerate(posts)])
    assert payloads(session) == [b"\xff\0\1", b"/wAB", b"/wAB", b"no-base64", "ü".encode()]


async def test_a_title_that_ends_like_the_line_of_the_type_decodes_nothing():
    node = make_node()
    session = await subscriber(Feeds(node), b"a")
    line = "type: application/octet-stream;redis;base64"
    titles = [line, f"the {line}"]
    node.submit_many([PostedRecord("/wAB", f"a/{n}", None, {"title": t}) for n, t in enumerate(titles)])
    assert payloads(session) == [b"/wAB", b"/wAB"]


async def test_each_subscription_gets_its_own_part_of_a_burst():
    """The id `/x` is on the empty channel, and `x` is on none, though a pattern matches it."""
    node = make_node()
    session = await subscriber(Feeds(node), b"", b"a")
    for id in ("x1", "/x2", "a/x3", "b/x4"):
        post(node, id, id)
    await ask(session, b"PSUBSCRIBE", b"*")
    for id in ("/x5", "x6", "a/x7", "b/x8"):
        post(node, id, id)
    assert payloads(session) == b"/x2 a/x3 /x5 /x5 x6 a/x7 a/x7 b/x8".split()


async def test_subscribers_share_a_chunk_only_while_it_is_true(monkeypatch):
    node = make_node()
    feeds, chunks = Feeds(node), ChunkReader(node)
    first, second, third, fourth, fifth = [await subscriber(feeds, b"a", chunks=chunks) for _ in range(5)]
    node.submit_many([PostedRecord("brief", "a/1", ttl="1m"), PostedRecord("wrong", "a/2")])
    assert payloads(first) == [b"brief", b"wrong"]
    with monkeypatch.context() as patch:
        patch.setattr(node, "arrivals", None)
        assert payloads(second) == [b"brief", b"wrong"]
    post(node, "later", "a/3")
    assert payloads(third) == [b"brief", b"wrong", b"later"]
    node.retract("a/2")
    assert "wrong" not in repr(vars(chunks))
    assert payloads(fourth) == [b"brief", b"later"]
    expired_ms = node.wall_ms() + 62_000
    monkeypatch.setattr(node, "wall_ms", lambda: expired_ms)
    assert payloads(fifth) == [b"later"]


async def test_a_shared_chunk_shows_each_subscriber_only_what_it_may_read():
    node = make_node()
    feeds, chunks = Feeds(node), ChunkReader(node)
    full, limited = [await subscriber(feeds, b"a", chunks=chunks) for _ in range(2)]
    limited._use(Grant(name="limited", read=("a/1",)))
    node.submit_many([PostedRecord("open", "a/1"), PostedRecord("secret", "a/2")])
    assert payloads(full) == [b"open", b"secret"]
    assert payloads(limited) == [b"open"]


@pytest.mark.parametrize("last", [[b"PING"], [b"PUBLISH", b"a", bytes(600_000)]], ids=["other", "too large"])
async def test_multi_publishes_all_or_nothing(last):
    node = make_node()
    session = RedisSession(Feeds(node), Access(), SubscriberCounts(), ChunkReader(node), "127.0.0.1")
    two = [[b"MULTI"], [b"publish", b"a", b"1"], [b"PUBLISH", b"b", b"2" * 600_000]]
    replies = [answer async for answer in session.answers([*two, [b"DISCARD"], *two, [b"EXEC"], *two])]
    queued = b"+OK +QUEUED +QUEUED "
    assert b"".join(replies).split() == (queued + b"+OK " + queued + b"*2 :0 :0 " + queued).split()
    with pytest.raises(RespError, match="nothing was published"):
        await ask(session, *last)
    assert node.store_statistics().records == 2


async def test_a_slow_machine_sends_the_burst_of_one_channel_in_one_turn(monkeypatch):
    monkeypatch.setattr("api.apps.redis.session.TURN_S", -1)
    node = make_node()
    session = await subscriber(Feeds(node), b"a", b"b")
    node.submit_many([PostedRecord(id, id) for id in ("a/1", "a/2", "a/3", "b/4", "a/5")])
    assert [message.split()[-1] for message in session.messages()[1]] == [b"a/1", b"a/2", b"a/3"]
    assert payloads(session) == [b"b/4", b"a/5"]


@pytest.mark.parametrize(("setting", "life_s"), [("off", 86_400), ("5m", 300), ("24h", 86_400)])
async def test_redis_ttl_shortens_only_the_life_of_the_ports_messages(setting, life_s):
    node = make_node(redis_ttl=setting)
    session = await subscriber(Feeds(node), b"a")
    for payload in (b"text", b"\xff"):
        assert await ask(session, b"PUBLISH", b"a", payload) == b":1\r\n"
    post(node, "over HTTP", "a/1")
    lives_ms = [node.ends_at(record) - record.time_stamp for _, record in node.arrivals(0, 10)]
    assert lives_ms == [life_s * 1000, life_s * 1000, 86_400_000]


async def test_a_channel_and_a_pattern_with_one_prefix_end_separately():
    node = make_node()
    feeds = Feeds(node)
    session = await subscriber(feeds, b"a")
    await ask(session, b"PSUBSCRIBE", b"a/*")
    await ask(session, b"PUNSUBSCRIBE")
    assert payloads(session) == []
    post(node, "unrelated", "b/1")
    assert not feeds.due
    post(node, "mine", "a/1")
    assert payloads(session) == [b"mine"]
    session.close(cut=False)
    assert feeds.watches.size == 0


async def test_each_subscription_counts_once_in_the_pool_of_the_feeds(monkeypatch):
    """These names are not UTF-8, so they all have the same prefix."""
    monkeypatch.setattr(hub, "PREFIXES_MAX", 4)
    session = await subscriber(Feeds(make_node()), b"\xfd", b"\xfe", b"\xff")
    assert (await ask(session, b"SUBSCRIBE", b"\xff")).startswith(b"*3")
    assert (await ask(session, b"SUBSCRIBE", b"\xfc")).startswith(b"-ERR busy")
