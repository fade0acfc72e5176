"""A laptop asks a peer for its latest posts, so that it can sleep a moment after them."""

from itertools import pairwise

import pytest

from cluster.protocol.messages import Ping
from node.admission import PostedRecord
from tests.sim.checks import sync_rounds
from tests.sim.unsent.shop import TTL_S, Shop, ShopHost


@pytest.fixture
def queries_s(monkeypatch):
    """When each query has arrived."""
    times_s = []
    receive = ShopHost.receive

    def note(host, endpoint, message):
        if isinstance(message, Ping) and message.is_query:
            times_s.append(host.world.now_s)
        receive(host, endpoint, message)

    monkeypatch.setattr(ShopHost, "receive", note)
    return times_s


def losses_after_a_sleep(house):
    house.pause(house.shop, suspend=True)
    house.run(TTL_S + 1)
    house.heal()
    house.resume(house.shop)
    house.run(20)
    return house.shop.losses()


def sell(house, count, every_s):
    for _ in range(count - 1):
        house.sell()
        house.world.run(every_s)
    house.sell()


def store_unannounced(host):
    """Store a record that the other node lacks, as if it were in flight. It is no sale of the shop."""
    (submission,) = host.admission.submit_many([PostedRecord("text", "in flight")], host.wall_ms())
    return submission.record


@pytest.mark.parametrize(("posts", "awake_s"), [(1, 0.5), (2, 1.5), (7, 1.5)])
def test_a_laptop_that_sleeps_a_moment_after_its_posts_is_quiet(posts, awake_s):
    house = Shop()
    sell(house, posts, 0.2)
    house.world.run(awake_s)
    assert not losses_after_a_sleep(house)
    assert house.phone() == []


def test_a_laptop_that_posted_on_a_dead_link_tells():
    house = Shop()
    house.cut(house.shop)
    house.sell()
    house.world.run(1.5)
    assert losses_after_a_sleep(house)


def test_a_query_waits_for_the_pong_of_an_earlier_ping():
    house = Shop()
    house.pause(house.server)
    (link,) = house.shop.engine.membership.peers.values()
    assert house.world.run_until(lambda: link.open_pings, 5)
    house.sell()
    house.world.run(1.5)
    house.resume(house.server)
    house.world.run(0.1)
    assert not house.shop.engine.unsent.first_ms


def test_a_query_waits_for_a_link():
    house = Shop()
    house.stop(house.server, "leave")
    house.run(5)
    house.sell()
    house.run(5)
    house.start(house.machines[0])
    assert house.world.run_until(lambda: house.shop.links, 30)
    house.world.run(1.5)
    assert not house.shop.engine.unsent.first_ms


@pytest.mark.parametrize("arrives", [True, False])
def test_a_query_that_differs_is_repeated_once_and_starts_no_session(queries_s, monkeypatch, arrives):
    house = Shop()
    house.run(5)
    sessions = sync_rounds(house.world)
    with monkeypatch.context() as patch:
        patch.setattr(house.server, "_announce", lambda posted: None)
        record = store_unannounced(house.server)
    house.world.run(0.01)
    house.sell()
    house.world.run(0.5)
    assert house.shop.engine.unsent.first_ms
    if arrives:
        house.shop.store.add_many([record], house.shop.wall_ms())
    house.world.run(1)
    assert bool(house.shop.engine.unsent.first_ms) != arrives
    assert sync_rounds(house.world) == sessions
    house.run(20)
    assert len(queries_s) == 2
    assert not house.shop.engine.unsent.first_ms


def test_queries_go_once_a_second_at_most_and_ordinary_pings_go_on(queries_s, monkeypatch):
    house = Shop()
    with monkeypatch.context() as patch:
        patch.setattr(house.server, "_announce", lambda posted: None)
        record = store_unannounced(house.server)
    sell(house, 75, 0.2)
    assert len(queries_s) >= 12
    assert min(later - earlier for earlier, later in pairwise(queries_s)) > 0.95
    assert house.shop.has(record.digest)


def test_a_query_does_not_end_the_span_of_the_watched_member():
    """That would make it write its note as often as the laptop does."""
    house = Shop()
    house.post(house.server, topic="sales")
    house.world.run(0.01)
    house.sell()
    house.world.run(0.5)
    assert not house.shop.engine.unsent.first_ms
    assert house.server.engine.unsent.first_ms


@pytest.mark.parametrize("laptops", [(), (0,), (0, 1)], ids=["all watched", "shop watched", "none watched"])
def test_only_a_laptop_sends_queries(queries_s, laptops):
    house = Shop(laptops=laptops)
    house.sell()
    house.run(5)
    assert queries_s == []
