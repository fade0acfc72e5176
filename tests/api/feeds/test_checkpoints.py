"""Checkpoints on `/v1/stream` and `/v1/ws`. `tests/sim/feeds` shows that they cause no gap."""

import json
from base64 import urlsafe_b64decode
from hashlib import md5

import pytest

from api.access.grant import CURRENT_GRANT, Grant
from api.feeds import hub
from api.feeds.checkpoint import CHECKPOINT_CHARS_MAX, Checkpoint, Span, read_checkpoint
from api.feeds.resume import OPEN_SECRET
from api.routes import catching_up
from cluster.protocol.messages import WireRecord
from cluster.service import ClusterService
from node.node import Node
from tests.api.live import live, post
from tests.sim.feeds.world import Client, World
from validator import Record

HOUR_MS = 3_600_000


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(ClusterService, "ready", True)
    monkeypatch.setattr(Node, "ready", True)
    monkeypatch.setattr(hub, "CHECKPOINT_EVERY_S", 0.01)


async def read_and_leave(first, second, selection="prefix=a/"):
    """Return the `checkpoint` event of a reader of `first`. Only `second` has `a/late` and `a/new`."""
    now_ms = first.node.wall_ms()

    def old(id, hours):
        return WireRecord(id, "x", md5(b"x").hexdigest(), now_ms - hours * HOUR_MS)

    shared = [old(f"a/{hours}", hours) for hours in (5, 4, 3)]
    first.node.admit(shared, "peer")
    second.node.admit([*shared, old("a/late", 12)], "peer")
    events = await (await first.stream(f"?since=all&{selection}&checkpoint=new")).events(4)
    post(second.node, "x", "a/new")
    return events[-1]


@pytest.mark.heavy
async def test_another_node_sends_only_what_the_reader_lacks():
    async with live() as first, live() as second:
        last = await read_and_leave(first, second)
        cursor, checkpoint = last["cursor"], last["checkpoint"]
        target = f"?since={cursor}&prefix=a/&checkpoint={checkpoint}"
        stream, socket = await second.stream(target), await second.websocket("/v1/ws")
        answer = await socket.ask(op="subscribe", since=cursor, prefix="a/", checkpoint=checkpoint)
        assert answer["cursor"] == cursor
        for reset, late, new, renewed in await stream.events(4), [await socket.json() for _ in range(4)]:
            assert (reset["partial"], reset["cursor"]) == (True, cursor)
            assert (late["id"], late["cursor"]) == ("a/late", cursor)
            assert (new["id"], new["cursor"]) == ("a/new", f"{second.node.boot}.5.0")
            assert renewed["event"] == "checkpoint"
        events = await (await second.get(f"/v1/stream{target}")).until(b"a/late")
        assert f": keep-alive\nid: {cursor}\n".encode() in events


async def test_a_checkpoint_that_was_made_without_names_replays_only_the_names():
    async with live() as first, live() as second:
        last = await read_and_leave(first, second)
        for name in ("a/late", "a/new"):
            target = f"?since={last['cursor']}&prefix=a/&name={name}&checkpoint={last['checkpoint']}"
            reset, record, renewed = await (await second.stream(target)).events(3)
            assert (reset["partial"], record["id"], renewed["event"]) == (True, name, "checkpoint")


async def test_a_checkpoint_ignores_the_order_and_the_overlaps_of_prefixes():
    async with live() as first, live() as second:
        last = await read_and_leave(first, second, "prefix=a/&prefix=b/")
        target = f"?since={last['cursor']}&prefix=b/&prefix=a/5&prefix=a/&checkpoint={last['checkpoint']}"
        reset, late, new = await (await second.stream(target)).events(3)
        assert (reset["partial"], late["id"], new["id"]) == (True, "a/late", "a/new")


@pytest.mark.heavy
async def test_without_a_fitting_checkpoint_all_is_replayed():
    async with live() as first, live() as second:
        last = await read_and_leave(first, second)
        cursor, good = last["cursor"], last["checkpoint"]
        junk = ["", "new", "A", "%00", "%C3%A4" * 40, good[:-11], good[4:], good.swapcase(), good * 4]
        queries = [f"since={cursor}&prefix=a/&checkpoint={text}" for text in junk]
        queries += [f"since={cursor}&checkpoint={good}", f"since={cursor}1&prefix=a/&checkpoint={good}"]
        for query in queries:
            reset, *records = await (await second.stream(f"?{query}")).events(6)
            assert sorted(reset) == ["cursor", "event"]
            assert [record["id"] for record in records] == ["a/5", "a/4", "a/3", "a/late", "a/new"]


async def test_a_node_compares_unless_it_is_copying(monkeypatch):
    monkeypatch.setattr(catching_up, "HOLD_S", 0)
    async with live() as first, live() as second:
        last = await read_and_leave(first, second)
        target = f"?since={last['cursor']}&prefix=a/&checkpoint={last['checkpoint']}"
        monkeypatch.setattr(Node, "ready", False)
        assert (await (await second.stream(target)).event())["partial"]
        monkeypatch.setattr(ClusterService, "linked", lambda _: ["peer"])
        refused = await (await second.get(f"/v1/stream{target}")).answer()
        assert json.loads(refused.body)["code"] == "catching-up"


@pytest.mark.parametrize("times", [(5, 5), (0, 999), (0, 365 * 24 * HOUR_MS), (-(2**63), 2**63 - 1)])
def test_any_span_has_few_ranges(times):
    span = Span(*times)
    made = Checkpoint(span, (bytes(8),) * (len(span.bounds()) - 1), b"old")
    assert len(made.encode(b"scope")) < CHECKPOINT_CHARS_MAX
    assert read_checkpoint(made.encode(b"scope"), [b"new", b"old"], b"scope") == made
    assert read_checkpoint(made.encode(b"scope"), [b"new"], b"scope") is None


def reader_of(host):
    client = Client()
    client.connect(host)
    client.read()
    list(host.feeds.checkpoints.issue())
    client.read()
    return client


def tags_of(client):
    data = urlsafe_b64decode(client.checkpoint + "==")
    return {data[at : at + 8] for at in range(17, len(data), 8)}


@pytest.mark.parametrize("secrets", [[], [b"of the cluster"]])
async def test_a_limited_token_learns_nothing_from_tags(secrets):
    world = World(400, [0, 0])
    host, guess = world.hosts
    host.node.cluster.security.session_secrets = secrets
    guess.node.cluster.security.session_secrets = [OPEN_SECRET]
    host.post("private/")
    guess.add(host.records())
    world.now_ms += 10_000
    CURRENT_GRANT.set(Grant(read=("a/",)))
    tags = tags_of(reader_of(host))
    assert len(tags) > 30
    assert tags == tags_of(reader_of(host))
    assert not tags & tags_of(reader_of(guess))
    world.now_ms += 1
    assert not tags & tags_of(reader_of(host))


async def test_a_replay_keeps_to_the_grant_and_a_wider_grant_gets_all():
    world = World(400, [0, 0])
    first, second = world.hosts
    for _ in range(20):
        first.post("other/")
    second.add(first.records())
    world.now_ms += 100_000
    CURRENT_GRANT.set(Grant(read=("hosts/a",)))
    client = reader_of(first)

    def add(age_ms):
        stamp = world.now_ms - age_ms
        second.add(
            [Record.of(f"hosts/a{age_ms}{n}", n, "", stamp, f"series: {n}\n") for n in ("alfa", "zeta")]
        )

    add(10_000)
    add(1)
    client.connect(second)
    client.read()
    add(0)
    client.read()
    assert (client.partial_resets, [raw for _, raw, _ in client.has]) == (1, ["alfa"] * 3)
    CURRENT_GRANT.set(Grant(read=("hosts/a", "other/")))
    client.connect(first)
    client.read()
    assert (client.partial_resets, client.missing()) == (1, [])
