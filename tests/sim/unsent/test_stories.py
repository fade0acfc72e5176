"""When a shop says that its posts may have expired unsent."""

import pytest

from cluster.engine.unsent import Unsent
from storage import StoreLimits
from tests.sim.unsent.shop import TTL_S, Shop


def close_for(house, seconds):
    house.stop(house.shop, "power")
    house.run(seconds)
    house.heal()
    house.start(house.machines[1])


@pytest.mark.heavy
def test_each_outage_rings_once_and_is_told_for_one_ttl_after_the_link():
    house = Shop()
    for outages in (1, 2):
        house.cut(house.shop)
        house.sell()
        close_for(house, TTL_S)
        house.run(40)
        close_for(house, 1)
        house.run(40)
        assert len(house.alarms()) == outages
    house.run(TTL_S - 90)
    assert house.server.losses()
    house.run(20)
    assert not house.server.losses()
    house.run(60)
    assert house.phone()[-1].endswith("stay lost")


@pytest.mark.parametrize("off_s", [0, TTL_S])
def test_the_only_watched_member_keeps_its_loss_for_the_log(off_s):
    house = Shop(laptops=(0,))
    house.stop(house.server, "leave")
    sale = house.sell()
    close_for(house, off_s)
    house.run(TTL_S + 10 - off_s)
    assert house.shop.engine.unsent.dismissed_ms == sale.time_stamp
    assert not house.shop.losses()
    house.start(house.machines[0])
    house.run(40)
    assert house.phone() == []


def test_one_of_two_watched_members_tells():
    house = Shop(laptops=())
    house.stop(house.server, "leave")
    house.sell()
    house.run(TTL_S + 30)
    assert len(house.alarms()) == 1


def test_a_post_on_a_link_that_was_already_dead_is_told_while_the_outage_lasts():
    house = Shop()
    house.cut(house.shop)
    house.sell()
    house.run(TTL_S + 10)
    assert house.shop.losses(), "silent"


def test_posts_before_the_clock_is_set_are_told():
    house = Shop()
    house.cut(house.shop)
    house.world.steps_ms[house.shop.address] = -36 * 3_600_000
    house.sell()
    house.run(10)
    assert not house.shop.losses()
    house.world.steps_ms.clear()
    house.heal()
    house.run(80)
    assert len(house.alarms()) == 1


@pytest.mark.heavy
@pytest.mark.parametrize("seed", range(3))  # The ids decide which side pings.
def test_a_link_just_before_the_expiry_is_in_time(seed):
    house = Shop(seed=seed)
    house.cut(house.shop)
    house.sell()
    close_for(house, TTL_S - 10)
    house.run(20)
    assert not house.shop.losses()


def test_a_sleep_loses_no_post_that_has_arrived_or_has_its_own_ttl():
    house = Shop()
    house.sell()
    house.run(8)
    house.cut(house.shop)
    house.sell(ttl="60")
    house.pause(house.shop, suspend=True)
    house.run(TTL_S)
    house.resume(house.shop)
    house.run(20)
    assert not house.shop.losses()


@pytest.mark.heavy
def test_a_link_that_stays_up_raises_nothing_although_the_nodes_never_agree():
    house = Shop(limits={0: StoreLimits(records_max=20)})
    for _ in range(50):
        house.sell()
    house.run(TTL_S + 10)
    close_for(house, 1)
    assert not house.shop.losses()


def test_the_time_between_two_pings_is_no_outage_however_short_the_ttl(monkeypatch):
    monkeypatch.setattr("tests.sim.unsent.shop.TTL_S", 3)
    house = Shop()
    for _ in range(50):
        house.sell()
        house.world.run(0.3)
        assert not house.shop.losses()


def test_a_sleep_is_an_outage_although_a_dead_link_outlasts_the_first_new_one():
    unsent = Unsent(peers=["a dead link"], ttl_ms=200_000, is_only_watched=lambda: False)
    unsent.posted(1_000, 1_000)
    unsent.compared(250_000, 398_000, wall_ms=400_000, agrees=True)
    assert unsent.lost_ms == 1_000
