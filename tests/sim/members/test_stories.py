"""Stories about machines that fail. `Promises` also judges each notice, and each silence."""

import pytest

from cluster.protocol import engine_io as io
from cluster.protocol.messages import REGISTRY_FEATURE
from node.apps.alerts.checks.pauses import Pauses
from tests.sim.later.intervals import IDLE_INTERVALS
from tests.sim.members.endings import ends_with
from tests.sim.members.host import Disk
from tests.sim.members.house import DAY_S, House
from tests.sim.members.promises import GOODBYE, UNSEEN


def run_until_absent(house, box, at):
    assert house.world.run_until(lambda: box.disk.id in at.host.table.of_kind("absence"), 30)


@pytest.mark.heavy
def test_a_machine_is_reported_once_and_says_that_it_is_back():
    house = House(offsets_ms=(0, 700, -400))
    nas, pi, _ = house.boxes
    house.stop(nas)
    house.run(25)
    (down,) = pi.host.notices("nas")
    assert down.raw == "nas is down"
    assert "priority: high" in down.label
    house.run(420)
    house.start(nas)
    house.run(10)
    ends_with(house, "nas is down", "nas is back after 7 min")


@pytest.mark.heavy
def test_observers_that_ring_at_the_same_moment_store_one_record():
    for seed in range(2):
        house = House((10, 10, 10, 10), (0, 3, 7, 11), seed, delay_s=(0.01, 0.3))
        house.stop(house.boxes[0], how="kill")
        house.run(20)
        ends_with(house, "nas is down")


@pytest.mark.heavy
def test_the_stale_link_of_a_laptop_that_wakes_does_not_make_a_crash_a_clean_stop():
    house = House((30, 0, 0, 30))
    nas, laptop, _, shed = house.boxes
    house.pause(laptop, suspend=True)
    house.stop(shed, how="leave")
    house.stop(nas)
    house.run(15)
    house.start(nas, shed)
    house.run(30)
    house.stop(shed, how="power")
    house.run(12)
    house.resume(laptop)  # It tells the others of its link to the node that has left.
    house.run(25)
    ends_with(house, "shed is down")


@pytest.mark.heavy
def test_a_cut_that_one_observer_has_seen_does_not_shorten_the_wait_of_another():
    house = House((30, 30, 30, 0))
    nas, pi, desk, shed = house.boxes
    house.cut(pi, nas, desk)
    house.cut(shed, nas, desk)
    house.run(12)
    house.stop(nas)
    house.heal()
    house.run(15)
    house.stop(pi, how="leave")
    house.run(11)
    house.start(nas, pi)
    house.run(30)
    ends_with(house)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("how", "away_s"), [("kill", 7), ("power", 7), pytest.param("leave", 295, marks=pytest.mark.heavy)]
)
def test_a_rolling_restart_is_silent(how, away_s):
    house = House()
    for box in house.boxes:
        house.stop(box, how=how)
        house.run(away_s)
        house.start(box)
        house.run(3)
    house.run(30)
    ends_with(house)


@pytest.mark.heavy
def test_a_machine_that_stays_off_after_its_goodbye_is_reported():
    house = House()
    house.stop(house.boxes[0], how="leave")
    house.run(GOODBYE * 10 + 3)
    ends_with(house, "nas is down")


def test_a_laptop_neither_rings_nor_accuses():
    house = House((10, 10, 0))
    house.cut(house.boxes[2])
    house.run(UNSEEN * 10 + 30)
    house.heal()
    house.run(40)
    ends_with(house)


def test_a_node_that_has_lost_everybody_says_that_once():
    house = House()
    nas, pi, desk = house.boxes
    house.cut(pi)
    house.run(UNSEEN * 10 + 30)
    assert [record.raw for record in pi.host.notices()] == ["pi has lost contact with all other machines"]
    assert [record.raw for record in nas.host.notices() + desk.host.notices()] == ["pi is down"] * 2
    house.heal()
    house.run(40)
    ends_with(house, "pi has lost contact", "pi is down", "pi is back")


def test_of_two_nodes_neither_knows_which_is_cut_off():
    house = House((10, 10))
    house.cut(house.boxes[0])
    house.run(30)
    house.heal()
    house.run(40)
    downs = "nas is down, or pi is cut off", "pi is down, or nas is cut off"
    ends_with(house, *downs, "nas is back", "pi is back")


def test_a_machine_that_stays_off_after_a_power_cut_of_the_house_is_missed():
    house = House()
    nas, pi, desk = house.boxes
    house.stop(nas, pi, desk)
    house.run(600)
    house.start(pi)
    house.run(60)
    house.start(desk)
    house.run(45)
    ends_with(house, "nas is down")
    house.start(nas)
    house.run(10)
    ends_with(house, "nas is down", "nas is back after more than")


def test_an_absence_that_was_interrupted_for_longer_than_the_ttl_still_rings():
    house = House()
    nas, pi, desk = house.boxes
    house.stop(nas)
    run_until_absent(house, nas, at=pi)
    house.run(0.5)
    house.stop(pi, desk)
    house.skip(2 * DAY_S)
    house.start(pi, desk)
    house.run(130)
    ends_with(house, "nas is down")


def test_a_notice_is_answered_although_the_machine_had_already_ended_its_absence():
    house = House((10, 10, 0))
    nas, pi, desk = house.boxes
    house.stop(nas)
    run_until_absent(house, nas, at=desk)
    house.cut(pi)
    house.run(3)
    house.start(nas)
    house.run(12)
    assert [record.raw for record in pi.host.notices("nas")] == ["nas is down"]
    house.heal()
    house.run(40)
    house.promises.check_end()


def test_a_cloned_disk_makes_a_second_member():
    house = House()
    nas, pi, _ = house.boxes
    clone = house.add("clone", disk=house.backup(nas))
    house.run(10)
    assert clone.disk.id != nas.disk.id
    assert pi.host.members() == ["clone", "desk", "nas"]
    house.stop(nas)
    house.run(30)
    ends_with(house, "nas is down")


def test_a_machine_that_returns_before_its_links_time_out_is_no_clone():
    house = House()
    nas = house.boxes[0]
    id = nas.disk.id
    for _ in range(6):
        house.stop(nas)
        house.run(0.5)
        house.start(nas)
        house.run(0.5)
    house.run(30)
    assert nas.disk.id == id
    ends_with(house)


def test_two_machines_of_one_name_are_told_apart():
    house = House()
    twin = house.add("nas")
    house.run(10)
    assert house.boxes[1].host.members() == ["desk", "nas", "nas"]
    house.stop(twin)
    house.run(30)
    house.start(twin)
    house.run(10)
    name = f"nas-{twin.disk.id[:4]}"
    ends_with(house, f"{name} is down", f"{name} is back")


@pytest.mark.heavy
def test_a_member_that_runs_without_its_data_directory_is_still_watched():
    house = House()
    nas = house.boxes[0]
    house.stop(nas, how="leave")
    nas.diskless = True
    house.start(nas)
    house.run(GOODBYE * 10 + 10)
    ends_with(house)
    house.stop(nas)
    house.run(30)
    house.start(nas)
    house.run(40)
    ends_with(house, "nas is down", "nas is back")
    house.stop(nas, how="leave")
    nas.diskless = False
    house.start(nas)
    house.run(30)
    ends_with(house, "nas is down", "nas is back")


@pytest.mark.heavy
def test_a_forgotten_machine_is_not_revived_by_an_old_disk_but_may_return():
    house = House()
    nas, pi, desk = house.boxes
    old = house.backup(desk)
    house.stop(nas)
    house.run(30)
    house.forget(nas, at=pi)
    house.run(1)
    house.stop(pi, desk)
    house.skip(365 * DAY_S)
    desk.disk = old
    house.start(pi, desk)
    house.run(10)
    ends_with(house, "nas is down", forgotten=[nas])
    house.start(nas)
    house.run(10)
    assert pi.host.members() == ["desk", "nas"]
    ends_with(house, "nas is down", "nas is back after 365 days")


def test_an_idle_member_neither_wakes_nor_writes():
    house = House()
    before = [(box.host.ticks, box.host.saves) for box in house.boxes]
    house.run(120)
    assert [(box.host.ticks, box.host.saves) for box in house.boxes] == before


@pytest.mark.parametrize("observers", ["off", pytest.param("running", marks=pytest.mark.heavy)])
def test_a_machine_that_is_off_for_30_days_counts_and_rings_once(observers, monkeypatch):
    for name in IDLE_INTERVALS if observers == "running" else ():
        monkeypatch.setattr(name, 3_600.0)
    house = House()
    nas, pi, desk = house.boxes
    house.stop(nas, how="kill")
    house.world.run(30)
    if observers == "off":
        house.stop(pi, desk)
        house.skip(30 * DAY_S)
        house.start(pi, desk)
    house.world.run(130 if observers == "off" else 30 * DAY_S)
    assert (pi.host.members(), pi.host.notices()) == (["desk", "nas"], [])
    house.start(nas)
    house.world.run(10)
    ends_with(house, "nas is down", "nas is back after 30 days")


def test_a_reinstalled_machine_answers_for_the_forgotten_one_of_its_name():
    house = House()
    nas, pi, _ = house.boxes
    house.stop(nas)
    house.run(30)
    house.forget(nas, at=pi)
    nas.disk = Disk("0" * 16)
    house.start(nas)
    house.run(10)
    assert pi.host.members() == ["desk", "nas"]
    ends_with(house, "nas is down", "nas is back")


def test_a_notice_is_answered_although_its_observer_died_before_it_saved_the_registry():
    house = House((10, 10))
    nas, pi = house.boxes
    house.stop(nas)
    assert house.world.run_until(house.said, 30)
    house.stop(pi)
    house.run(5)
    house.start(nas, pi)
    house.run(30)
    ends_with(house, "nas is down", "nas is back")


def test_the_notice_of_a_paused_machine_comes_when_the_pause_ends():
    house = House()
    nas, pi, _ = house.boxes
    wall_ms = pi.host.wall_ms()
    entries = Pauses(pi.host.table).to_pause("nodes/nas", wall_ms + 30_000, wall_ms)
    pi.host.feed(io.ChangeTable(REGISTRY_FEATURE, entries))
    house.stop(nas)
    house.world.run(29)  # `house.run` would call this silence a violation
    assert house.said() == []
    house.world.run(5)
    ends_with(house, "nas is down")


def test_another_member_says_that_a_machine_is_back_if_that_never_does():
    house = House((10, 10))
    nas = house.boxes[0]
    house.stop(nas)
    house.run(20)
    nas.diskless = True
    house.start(nas)
    house.run(40)
    ends_with(house, "nas is down, or pi is cut off", "nas is back")
