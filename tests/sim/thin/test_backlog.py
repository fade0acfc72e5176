"""After a cut, retractions overtake the backlog, and the node says that it is behind."""

import pytest

from cluster.sync.backlog import TOMBSTONES_MAX
from tests.sim.thin.sites import Sites
from validator.floors import NAME, floor_id

ROUND_TRIP_S = 0.3


def cut_off(*, heads=1, offset_ms=0, ttl_s=86_400):
    sites = Sites(512, ROUND_TRIP_S * 1000, 1, ttl_s=ttl_s)
    heads = [sites.start("vps", offset_ms) for _ in range(heads)]
    shop = sites.start("shop")
    sites.await_links(20)
    sites.share(sites.texts(20))
    sites.pause()
    return sites, heads[0], shop


def relink(sites, shop):
    sites.heal()
    assert sites.world.run_until(lambda: bool(shop.links), 60, every_s=0.01)


@pytest.mark.parametrize(
    ("theirs", "ours"), [(200, 0), (0, 200), (200, 200), pytest.param(10_000, 0, marks=pytest.mark.heavy)]
)
def test_a_retraction_arrives_within_three_round_trips_whatever_the_backlog(theirs, ours):
    sites, vps, shop = cut_off()
    shop.post(sites.texts(ours, 2_700))
    vps.post(sites.texts(theirs, 2_700))
    sites.world.run(1)
    tombstone = vps.retract("till/3").record
    relink(sites, shop)
    assert sites.world.run_until(lambda: shop.has(tombstone.digest), 3 * ROUND_TRIP_S, every_s=0.01)
    assert len(shop) + len(vps) < 2 * (20 + ours + theirs)


def test_floors_go_first_and_each_tombstone_is_requested_of_one_peer():
    sites, vps, shop = cut_off(heads=3)
    vps.post(sites.texts(200, 2_700))
    sites.world.run(1)
    floor = vps.retract(floor_id(NAME, "news/1")).record
    for number in range(9 * TOMBSTONES_MAX):
        vps.retract(f"gone/{number}")
        sites.world.run(0.001)
    sites.world.run(1)
    before = sites.duplicates
    relink(sites, shop)
    assert sites.world.run_until(lambda: shop.has(floor.digest), 4 * ROUND_TRIP_S, every_s=0.01)
    assert len(shop) < 20 + TOMBSTONES_MAX
    sites.await_links(30)
    sites.world.run(5)
    assert sites.duplicates - before < TOMBSTONES_MAX / 2


def test_a_node_is_behind_from_a_new_link_until_it_has_the_backlog_and_never_without_one():
    sites, vps, shop = cut_off()
    vps.post(sites.texts(300, 2_700))
    relink(sites, shop)
    while len(shop) < len(vps):
        assert (shop.engine.backlog.is_behind, vps.engine.backlog.is_behind) == (True, False)
        sites.world.run(0.1)
    assert sites.world.run_until(lambda: not shop.engine.backlog.is_behind, 3)

    sites.world.run(3)
    vps.post(sites.texts(600, 2_700))
    assert not sites.world.run_until(lambda: shop.engine.backlog.is_behind, 40)
    assert len(shop) == len(vps)


def test_a_peer_that_keeps_records_longer_by_its_clock_leaves_no_node_behind():
    sites, vps, shop = cut_off(offset_ms=-40_000, ttl_s=120)

    def stream(seconds):
        for _ in range(seconds):
            vps.post(sites.texts(5, 20))
            sites.world.run(1)

    stream(120)
    relink(sites, shop)
    assert shop.engine.backlog.is_behind
    stream(20)
    assert len(vps) - len(shop) >= 100
    assert not shop.engine.backlog.is_behind
