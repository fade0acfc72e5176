"""Neither a restless clock nor a machine in maintenance keeps the phone from hearing who has died."""

import pytest

from tests.sim.lasting.cluster import DAY_S, every
from tests.sim.notify.house import House


@pytest.fixture(autouse=True)
def _poll_rarely(monkeypatch):
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 0.5)


def step(house, host):
    house.world.steps_ms[host.address] += 4_000
    house.run(30)


def stall(house, host):
    house.pause(host)
    house.run(5)
    house.resume(host)
    house.run(45)


@pytest.mark.parametrize(("disturb", "times"), [(step, 3), (stall, 2)])
@pytest.mark.parametrize("laptops", [[], [1]], ids=["a dead machine", "a sleeping laptop"])
def test_a_node_that_is_paused_again_and_again_still_sends(disturb, times, laptops):
    house = House((0, 0), laptops=laptops)
    nas, other = house.first
    house.watch(nas, "job", every(20))
    house.stop(other, "power")
    disturb(house, nas)
    house.post(nas, "smoke")
    for _ in range(times - 1):
        disturb(house, nas)
    expected = {"smoke", "job has not reported for 20 s"}
    if not laptops:
        expected.add("pi is down, or nas is cut off")
    assert set(house.phone()) == expected


def test_a_clock_that_swings_by_minutes_silences_a_node_only_for_a_while():
    house = House((0, 0), ttl_s=DAY_S)
    nas, pi = house.first
    house.stop(pi, "power")
    house.run(1)
    for swing in range(8):
        house.world.steps_ms[nas.address] += 90_000 * (-1) ** swing
        house.run(30)
    assert any(text.startswith("pi is down") for text in house.phone())


@pytest.mark.parametrize("is_paused", [False, True], ids=["goodbye", "paused"])
def test_a_machine_in_maintenance_is_no_sign_of_being_cut_off(is_paused):
    house = House()
    nas, pi, vps = house.first
    house.add_rule("vps", prefixes=(f"nodes/{vps.address}",))
    if is_paused:
        house.hold(nas, f"nodes/{pi.address}", 3_600)
    house.stop(pi, "power" if is_paused else "leave")
    house.run(2)
    house.stop(vps, "power")
    house.run(40)
    assert house.phone() == house.phone("vps") == ["vps is down, or nas is cut off"]


def test_a_paused_machine_that_loses_all_others_names_them():
    house = House()
    nas, pi, vps = house.first
    house.hold(nas, f"nodes/{nas.address}", 3_600)
    house.stop(pi, "power")
    house.stop(vps, "power")
    house.run(40)
    assert house.phone() == ["pi and vps are down, or nas may be cut off"]
