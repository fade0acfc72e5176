"""Stories about sites that reach only their servers. `nas` is always a server."""

import pytest

from node.apps.alerts.checks.pauses import Pauses
from tests.sim.members.endings import ends_with
from tests.sim.members.host import Disk
from tests.sim.members.house import House
from tests.sim.members.promises import GOODBYE, UNSEEN
from tests.sim.star import house_walls

WAIT_S = 4
LOST = "has lost contact with all other machines"


def star(sites, servers=1, server_wait_s=WAIT_S):
    """Return the house, the first server, and the sites by their ids."""
    walls = house_walls(*([n] for n in range(servers, servers + sites)))
    house = House([server_wait_s] * servers + [WAIT_S] * sites, walls=walls)
    house.run(60)  # A new node waits for the addresses that it has saved.
    return house, house.boxes[0], sorted(house.boxes[servers:], key=lambda box: box.disk.id)


def alarms(sites, cause="nas is down, or "):
    return sorted(f"{cause}{site} {LOST}" for site in sites)


@pytest.mark.heavy
def test_three_running_sites_name_a_dead_server_and_the_others_much_later():
    house, server, (off, *sites) = star(5)
    house.stop(off)
    house.run(20)
    house.stop(server)
    house.run(15)
    assert sorted(house.said()[1:]) == alarms(sites[:3])
    house.run(GOODBYE * WAIT_S - 20)
    assert len(house.said()) == 4
    house.run(20)
    assert sorted(house.said()[1:]) == alarms(sites)


@pytest.mark.heavy
def test_sites_that_return_one_by_one_report_neither_each_other_nor_the_second_server():
    house, server, sites = star(4, servers=2)
    house.stop(*house.boxes[:2])
    house.run(20)
    house.cut(sites[0])
    house.start(server)
    house.run(15)
    house.heal()
    house.start(house.boxes[1])
    house.run(40)
    backs = [f"{site} is back in contact" for site in sites[:3]]
    ends_with(house, *alarms(sites[:3], "nas and pi are down, or "), *backs)


def test_the_clean_stop_of_a_server_is_quiet_for_as_long_as_any_other():
    house, server, sites = star(2)
    house.stop(server, how="leave")
    house.run(GOODBYE * WAIT_S - 3)
    assert house.said() == []
    house.run(6)
    assert sorted(house.said()) == alarms(sites)


def test_a_paused_server_is_reported_when_the_pause_ends():
    house, server, sites = star(2)
    wall_ms = server.host.wall_ms()
    server.host.write(Pauses(server.host.table).to_pause("nodes/nas", wall_ms + 150_000, wall_ms))
    house.run(1)
    house.stop(server)
    house.world.run(148)  # `house.run` would call this silence a violation
    assert house.said() == []
    house.world.run(5)
    assert sorted(house.said()) == alarms(sites)


def test_a_dead_site_is_named_while_the_other_is_off():
    house = House((WAIT_S, 3_600, WAIT_S), walls=house_walls([1], [2]))
    house.stop(house.boxes[1])
    house.run(60)
    house.stop(house.boxes[2])
    house.run(15)
    assert house.said() == ["desk is down, or nas is cut off"]


def test_a_site_that_dies_while_the_server_is_off_is_reported_afterwards():
    house, server, (dead, _) = star(2)
    house.stop(server, how="leave")
    house.stop(dead)
    house.run(20)
    house.start(server)
    house.run(UNSEEN * WAIT_S + 10)
    ends_with(house, f"{dead} is down")


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(("how", "said"), [("power", ["nas is down"] * 2), ("leave", [])])
def test_a_site_of_two_nodes_reports_only_the_server(how, said):
    house = House([WAIT_S] * 5, walls=house_walls([1, 2], [3, 4]))
    house.stop(house.boxes[0], how=how)
    house.run(65)
    assert [record.raw for box in house.boxes[1::2] for record in box.host.notices()] == said


def test_the_only_watcher_outside_does_not_wait_for_machines_that_share_the_relays_house():
    house = House([WAIT_S] * 4, walls=house_walls([1, 2, 3], [4]))
    house.add("far", WAIT_S, disk=Disk("f" * 16))
    house.run(10)
    house.stop(*house.boxes[:4])
    house.run(55)
    assert house.said() == alarms(["far"])


def test_a_laptop_at_a_site_does_not_end_the_quiet_of_a_clean_stop():
    house, server, _ = star(2)
    house.stop(server, how="leave")
    house.run(5)
    house.world.walls = house_walls([1, 3], [2])
    house.add("laptop", 0)
    house.run(UNSEEN * WAIT_S + 10)
    assert house.said() == []


@pytest.mark.heavy
def test_a_site_that_finds_a_way_around_the_dead_server_reports_the_others_again():
    house, server, _ = star(3)
    house.stop(server, house.boxes[3])
    house.run(15)
    house.add("spare", 0)
    house.run(UNSEEN * WAIT_S + 10)
    assert "shed is down" in house.said()


@pytest.mark.heavy
def test_a_way_around_the_server_counts_only_until_the_server_is_back():
    house, server, sites = star(3)
    house.stop(server)
    house.run(15)
    spare = house.add("spare", 0)
    house.run(40)
    house.start(server)
    house.run(40)
    house.stop(spare, how="leave")
    house.run(40)
    earlier = len(house.said())
    house.stop(server)
    house.run(15)
    assert sorted(house.said()[earlier:]) == alarms(sites)


def two_homes():
    """Return the house, and the far end of the line `nas`, `pi`, `desk`, `shed`."""
    house = House([WAIT_S] * 4, walls=house_walls([0], [2, 3]) | house_walls([1], [3]))
    house.run(60)
    return house, *house.boxes[2:]


@pytest.mark.heavy
@pytest.mark.parametrize(("how", "said"), [("power", ["desk is down"]), ("leave", [])])
def test_a_machine_behind_a_second_relay_is_not_down_while_that_relay_is(how, said):
    house, relay, _ = two_homes()
    house.stop(relay, how=how)
    house.run(UNSEEN * WAIT_S + 25)
    assert [record.raw for record in house.boxes[0].host.notices()] == said


@pytest.mark.heavy
def test_a_machine_that_died_with_a_second_relay_is_reported_after_the_relays_return():
    house, relay, behind = two_homes()
    house.stop(relay, behind)
    house.run(20)
    house.start(relay)
    house.run(UNSEEN * WAIT_S + 10)
    ends_with(house, "desk is down", "desk is back", "shed is down")


@pytest.mark.heavy
def test_the_notice_of_a_site_that_went_earlier_does_not_stand_for_the_server():
    house, server, (off, *sites) = star(3)
    house.stop(off, how="leave")
    house.run(20)
    house.stop(server, how="leave")
    house.run(GOODBYE * WAIT_S + 5)
    assert all(text.startswith(f"{off} is down") for text in house.said()[:-2])
    assert sorted(house.said()[-2:]) == alarms(sites)


@pytest.mark.heavy
def test_all_sites_ring_if_the_server_is_not_watched():
    house, server, sites = star(4, server_wait_s=0)
    house.stop(server)
    house.run(15)
    assert sorted(house.said()) == alarms(sites, "")


@pytest.mark.heavy
def test_a_site_that_has_slept_does_not_know_who_else_rings():
    house, server, (site, *_) = star(2)
    house.pause(site, suspend=True)
    house.stop(server)
    house.run(70)
    house.resume(site)
    house.run(65)
    assert f"{site} {LOST}" in house.said()


def test_the_copy_of_a_dead_disk_says_its_new_name():
    house = House()
    dead = house.boxes[2]
    house.stop(dead)
    house.run(20)
    house.add("east", disk=dead.disk)
    house.world.run(10)
    assert house.said()[-1].startswith("desk is back after")
    assert house.said()[-1].endswith(", under the name east")


def test_the_fourth_site_reports_a_server_that_never_returns():
    house, server, sites = star(4, server_wait_s=2)
    house.stop(server, how="kill")
    house.run(15)
    assert sorted(house.said()) == alarms(sites[:3])
    house.run(GOODBYE * 2)
    assert sorted(house.said()) == alarms(sites)
