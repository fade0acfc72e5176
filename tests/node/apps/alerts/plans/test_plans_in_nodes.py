"""Plans in whole nodes: the driver, real links and the journal."""

from contextlib import asynccontextmanager, closing

import pytest
import trio

from api.apps.ntfy.upstream import Upstream
from cluster.protocol.engine_io import Now
from node.admission import PostedRecord
from node.data.saved_peers import SavedPeers
from node.node import Node, system_clock
from node.settings.config import load
from node.settings.sources import gather
from storage import StoreLimits, open_store
from tests.node.admissions import T0, TTL_MS
from tests.node.senders import web_server
from validator.ed25519 import public_of
from validator.signing_keys import PUBLISHER, Key


def config(tmp_path, **settings):
    none = tmp_path / "none.toml"
    none.touch()
    settings = {
        "multicast": "off",
        "http": "127.0.0.1:0",
        "peer": "127.0.0.1:0",
        "cluster": "plans",
        **settings,
    }
    return load(gather({key: [str(value)] for key, value in settings.items()}, {}, none))


@asynccontextmanager
async def running(node):
    async with trio.open_nursery() as nursery:
        await nursery.start(node.run)
        yield node
        node.close()


async def until(condition):
    with trio.fail_after(30):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.01)


@pytest.fixture
def no_minimum(monkeypatch):
    monkeypatch.setattr("node.apps.alerts.scheduling.plan_errors.DELAY_MS_MIN", 0)
    monkeypatch.setattr("node.apps.alerts.plans.firing.ALONE_GRACE_S", 0)


async def test_linked_nodes_show_one_message(tmp_path, no_minimum):
    async with (
        running(Node(config(tmp_path))) as a,
        running(Node(config(tmp_path, join=a.peer_address))) as b,
    ):
        await until(lambda: a.cluster.links and b.cluster.links)
        plan = a.plans.schedule("home/bins", PostedRecord("put them out"), a.wall_ms() + 300).plan
        await until(lambda: a.get(plan.id) and b.get(plan.id))
        assert a.get(plan.id).key == b.get(plan.id).key
        assert a.plans.waiting() == b.plans.waiting() == []


@pytest.mark.heavy
@pytest.mark.parametrize("wakers", [1, 3])
async def test_a_message_that_all_nodes_fire_wakes_a_phone_once(tmp_path, no_minimum, monkeypatch, wakers):
    monkeypatch.setattr("cluster.engine.readiness.ALONE_GRACE_S", 0.05)
    if wakers > 1:  # a stall that is longer than a turn lets two nodes claim at once
        monkeypatch.setattr("api.apps.channel.TURN_S", 2.0)
    with web_server() as server:
        url = f"http://127.0.0.1:{server.server_port}"
        settings = {"ntfy_upstream": url, "public_url": "https://phone.example"}
        async with (
            running(Node(config(tmp_path, **settings))) as a,
            running(Node(config(tmp_path, join=a.peer_address, **settings))) as b,
            running(Node(config(tmp_path, join=a.peer_address, **settings))) as c,
            trio.open_nursery() as nursery,
        ):
            assert a.config.ntfy_upstream == url
            nodes, stopped = (a, b, c), trio.Event()
            upstreams = [Upstream(node, lambda path: True) for node in nodes[:wakers]]
            for upstream in upstreams:
                nursery.start_soon(upstream.run, stopped)
            # A node counts its turn only from when it is ready.
            await until(lambda: all(len(node.cluster.links) == 2 and node.cluster.ready for node in nodes))
            plan = c.plans.schedule("home/bins", PostedRecord("put them out"), c.wall_ms() + 10_000_000).plan
            await until(lambda: all(node.plans.get("home/bins") for node in nodes))
            # Without a checkpoint between them, so that no node hears of another's message first.
            for node in nodes[1:]:
                node.admission.store_own(plan.id, plan.raw, plan.label, plan.planned, node.wall_ms())
            await until(lambda: a.get(plan.id) and not any(each.statistics.waiting for each in upstreams))
            stopped.set()
        assert len(server.requests) == 1


async def test_peers_are_saved_at_the_first_link(tmp_path):
    data = tmp_path / "data"
    store = open_store(TTL_MS, StoreLimits(), data, system_clock().wall_ms)
    with closing(store):
        async with (
            running(Node(config(tmp_path, data_dir=data), store=store)) as a,
            running(Node(config(tmp_path, join=a.peer_address))) as b,
        ):
            await until(lambda: SavedPeers(data).read() == (b.peer_address,))


@pytest.mark.parametrize("down_h", [2, 30], ids=["past its own TTL", "past the cluster's"])
async def test_a_plan_that_expired_in_the_journal_is_still_sent(tmp_path, autojump_clock, down_h):
    def start(wall_ms):
        store = open_store(TTL_MS, StoreLimits(), tmp_path / "data", wall_ms)
        begun_s = trio.current_time()

        def clock():
            return Now(trio.current_time(), wall_ms + int((trio.current_time() - begun_s) * 1000))

        return closing(store), Node(config(tmp_path), clock, store)

    due_ms = T0 + down_h * 3_600_000 - 1000
    store, node = start(T0)
    with store:
        plan = node.plans.schedule("home/bins", PostedRecord("put them out"), due_ms).plan
    store, node = start(due_ms + 1000)
    with store:
        assert node.store_statistics().records == 0
        async with running(node):
            await until(lambda: node.get(plan.id))


async def test_without_plans_the_driver_sleeps(tmp_path, autojump_clock):
    node = Node(config(tmp_path), lambda: Now(trio.current_time(), T0 + int(trio.current_time() * 1000)))
    node.plans.scheduler.tick = lambda *arguments: pytest.fail("it woke")
    async with running(node):
        node.submit_many([PostedRecord("21.5", "home/1", attributes={"series": "temp"})])
        await trio.sleep(120)


async def test_ed25519_refuses_plans(tmp_path):
    keys = tmp_path / "keys"
    keys.touch(0o600)
    keys.write_text(public_of(Key(PUBLISHER, "p", bytes(32))).line + "\n")
    node = Node(config(tmp_path, validator="ed25519", validator_key_file=keys))
    verdict = node.plans.schedule("a/b", PostedRecord("x"), node.wall_ms() + 60_000).verdict
    assert (verdict.code, node.store_statistics().records) == ("unsigned", 0)
    assert "--validator ed25519" in verdict.reason


@pytest.mark.heavy
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_a_young_node_does_not_wait_for_a_dead_one_that_it_has_heard(tmp_path, no_minimum, host):
    a = Node(config(tmp_path))
    async with trio.open_nursery() as outer:
        life = await outer.start(run_until_cancelled, a)
        join = f"{host}:{a.cluster.port}"
        async with (
            running(Node(config(tmp_path, join=join))) as b,
            running(Node(config(tmp_path, join=join))) as c,
        ):
            await until(lambda: all(len(node.cluster.links) == 2 for node in (a, b, c)))
            plan = a.plans.schedule("a/alive", PostedRecord("dead"), a.wall_ms() + 3_000).plan
            await until(lambda: b.plans.get("a/alive") and c.plans.get("a/alive"))
            life.cancel()
            await until(lambda: b.get(plan.id) and c.get(plan.id))  # gives up before the minute is over


async def run_until_cancelled(node, task_status):
    async with trio.open_nursery() as nursery:
        await nursery.start(node.run)
        task_status.started(nursery.cancel_scope)
