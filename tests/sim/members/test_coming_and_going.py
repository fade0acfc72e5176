"""Machines that get a new disk, leave for good, or find the cluster full."""

import pytest

from node.apps.alerts.status.links import member_warnings
from tests.sim.members.endings import ends_with
from tests.sim.members.host import Disk, MemberHost
from tests.sim.members.house import House

NEW_DISK = "nas is back, with a new disk"


def replace_disk(house, box, away_s, id="0" * 16, how="power"):
    house.stop(box, how=how)
    house.run(away_s)
    box.disk = Disk(id)
    house.start(box)
    house.run(15)


@pytest.mark.heavy
@pytest.mark.parametrize(("away_s", "before"), [(1, []), (30, ["nas is down"])])
def test_a_new_disk_retires_the_old_member_and_says_so(away_s, before):
    house = House()
    nas, pi, _ = house.boxes
    replace_disk(house, nas, away_s)
    house.run(30)
    assert pi.host.members() == ["desk", "nas"]
    assert pi.host.machines.old_disks() == {"0" * 16: "nas"}
    assert not pi.host.table.of_kind("notice")
    ends_with(house, *before, NEW_DISK)
    house.forget(nas, at=pi)
    house.run(1)
    assert nas.host.machines.old_disks() == {}
    assert pi.host.members() == ["desk", "nas"]


def test_many_new_disks_leave_one_member_and_one_warning():
    house = House()
    nas, pi, _ = house.boxes
    for number in range(3):
        replace_disk(house, nas, 1, f"{number:016}", how="leave")
    assert len(pi.host.table.of_kind("member")) == 3
    assert len(pi.host.table.of_kind("replaced")) == 1
    ends_with(house, NEW_DISK, NEW_DISK, NEW_DISK)


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(("away_s", "how"), [(1, "leave"), (30, "power")])
def test_two_disks_that_take_turns_are_one_member(away_s, how):
    house = House()
    nas, pi, _ = house.boxes
    other = Disk("0" * 16)
    for _ in range(4):
        house.stop(nas, how=how)
        house.run(away_s)
        nas.disk, other = other, nas.disk
        house.start(nas)
        house.run(15)
        assert pi.host.members() == ["desk", "nas"]
        assert pi.host.machines.old_disks() == {nas.disk.id: "nas"}
    house.run(110)
    ends_with(house, *[NEW_DISK] * 4, *["nas is down"] * (4 if how == "power" else 0))


def test_a_disk_that_returns_after_several_others_retires_the_last():
    house = House()
    nas, pi, _ = house.boxes
    first = house.backup(nas)
    for id in "12":
        replace_disk(house, nas, 1, id * 16, how="leave")
    house.stop(nas, how="leave")
    nas.disk = first
    house.start(nas)
    house.run(15)
    assert pi.host.members() == ["desk", "nas"]
    ends_with(house, *[NEW_DISK] * 3)


def test_a_disk_that_returns_in_another_machine_of_the_same_name_retires_nobody():
    house = House()
    nas, pi, _ = house.boxes
    first = house.backup(nas)
    replace_disk(house, nas, 1, how="leave")
    house.stop(nas, how="leave")
    house.add("nas", disk=first)
    house.run(15)
    assert pi.host.members() == ["desk", "nas", "nas"]


def test_a_machine_that_is_not_watched_does_not_end_the_watch_on_its_predecessor():
    house = House()
    nas, pi, _ = house.boxes
    nas.down_after_s = 0
    replace_disk(house, nas, 1, how="leave")
    assert pi.host.members() == ["desk", "nas", "nas"]


def test_a_node_can_leave_for_good():
    house = House()
    pi = house.boxes[1]
    web = house.add("web", forget_on_stop=True)
    house.run(5)
    assert "web" in pi.host.members()
    house.stop(web, how="leave")
    house.run(1)
    assert pi.host.members() == ["desk", "nas"]
    assert not pi.host.engine.roster.departed
    house.start(web)
    house.run(5)
    house.stop(web)
    house.run(25)
    ends_with(house, "web is down")


@pytest.mark.heavy
def test_the_limit_of_members_holds_until_there_is_room(monkeypatch):
    for module in ("machines", "own_entry"):
        monkeypatch.setattr(f"cluster.registry.{module}.MEMBERS_MAX", 4)
    monkeypatch.setattr("node.apps.alerts.status.links.MEMBERS_MAX", 4)
    house = House()
    nas, pi, _ = house.boxes
    late = [house.add(name) for name in ("a", "b", "c")]
    house.world.run(5)
    assert len(pi.host.table.of_kind("member")) == 4
    assert sum(box.host.machines.is_beyond_limit for box in late) == 2
    for host in house.world.living():
        (warning,) = member_warnings(host.machines)
        who = "this machine is" if host.machines.is_beyond_limit else "further machines are"
        assert warning.found.startswith(f"{who} not watched")
        assert "dayfly forget" in warning.fix
    house.stop(nas, how="leave")
    house.world.run(1)
    house.forget(nas, at=pi)
    house.world.run(5)
    assert len(pi.host.table.of_kind("member")) == 4
    assert sum(box.host.machines.is_beyond_limit for box in late) == 1


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("seed", range(4))
def test_a_new_disk_is_recognised_with_peers_on_both_sides_of_a_nat(monkeypatch, seed):
    hello = MemberHost.hello

    def from_outside(host, seen=""):
        return hello(host, "203.0.113.1" if host.box.name == "desk" else seen)

    monkeypatch.setattr(MemberHost, "hello", from_outside)
    house = House(seed=seed)
    nas, pi, _ = house.boxes
    for id in "123":
        replace_disk(house, nas, 1, id * 16)
        assert pi.host.members() == ["desk", "nas"]
    ends_with(house, *[NEW_DISK] * 3)


def test_two_machines_with_one_name_behind_one_nat_stay_two_once_both_have_run(monkeypatch):
    hello = MemberHost.hello
    monkeypatch.setattr(MemberHost, "hello", lambda host, seen="": hello(host, "203.0.113.1"))
    house = House()
    nas, pi, _ = house.boxes
    first = house.backup(nas)
    replace_disk(house, nas, 1, how="leave")
    namesake = house.add("nas", disk=first)
    house.run(20)
    house.stop(nas, namesake, how="leave")
    house.start(namesake)
    house.run(15)
    assert pi.host.members() == ["desk", "nas", "nas"]
