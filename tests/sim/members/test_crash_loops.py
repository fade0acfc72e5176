"""Which restarts of a machine the others count as crashes."""

import pytest

from tests.sim.members.house import House
from tests.sim.star import house_walls


def restart(house, box, how, times):
    for _ in range(times):
        house.stop(box, how=how)
        house.run(2)
        house.start(box)
        house.run(20)


def crashes(box, seen_by):
    return seen_by.host.machines.crashes.count(box.disk.id, seen_by.host.wall_ms())


@pytest.mark.parametrize("walls", [(), house_walls([1], [2])], ids=["linked", "through a relay"])
@pytest.mark.parametrize(("how", "count"), [("kill", 3), ("power", 3), ("leave", 0)])
def test_only_a_restart_without_a_goodbye_counts(how, count, walls):
    house = House(walls=walls)
    nas, pi, desk = house.boxes
    restart(house, pi, how, 3)
    assert (crashes(pi, nas), crashes(pi, desk), crashes(nas, desk)) == (count, count, 0)


@pytest.mark.alarm(silent="crashes")
def test_a_laptop_that_sleeps_or_roams_blames_nobody():
    house = House((10, 10, 0))
    nas, _, laptop = house.boxes
    for _ in range(3):
        house.cut(laptop)
        house.run(15)
        house.heal()
        house.run(15)
        house.pause(laptop, suspend=True)
        house.run(15)
        house.resume(laptop)
        house.run(15)
    assert (crashes(nas, laptop), crashes(laptop, nas)) == (0, 0)


@pytest.mark.alarm(ends="crashes")
def test_a_crash_is_forgotten_after_ten_minutes_also_by_a_laptop_that_has_slept():
    house = House((10, 10, 0))
    nas, pi, laptop = house.boxes
    restart(house, pi, "kill", 1)
    house.pause(laptop, suspend=True)
    house.run(570)
    assert crashes(pi, nas) == 1
    house.run(15)
    house.resume(laptop)
    assert (crashes(pi, nas), crashes(pi, laptop)) == (0, 0)
