"""Machines are watched with partial views. `SEEDS=300` runs more; `FleetRun(seed, print)` traces."""

import os
from collections import Counter

import pytest

from cluster.engine.contacts import WAKING_S
from cluster.protocol import engine_io as io
from cluster.service import LEAVING
from tests.seeds import seeds
from tests.sim.host import Host
from tests.sim.members.fleet import TOLD_S, Fleet, FleetRun
from tests.sim.members.host import Disk


@pytest.fixture
def received(monkeypatch):
    """Count the messages that all nodes receive, by type."""
    counts = Counter()
    receive = Host.receive

    def count(host, endpoint, message):
        counts[type(message).__name__] += 1
        receive(host, endpoint, message)

    monkeypatch.setattr(Host, "receive", count)
    return counts


# Only every 50th seed has the default `--mesh-max`, and a run with a time budget does not get that far.
LARGE = [pytest.param(49, id="large")] if os.environ.get("DAYFLY_TEST_LONG") else []


@pytest.mark.heavy
@pytest.mark.parametrize("seed", [*seeds(2), *LARGE])
def test_each_death_and_each_return_is_told_once(seed):
    FleetRun(seed).run()


@pytest.mark.heavy
def test_a_dead_node_is_soon_unreached_by_all_and_reported():
    fleet = Fleet(12, mesh_max=4)
    assert fleet.tiers() == {"partial"}
    dead = fleet.boxes[:4]
    fleet.promises.open |= {(box.name, True) for box in dead}
    fleet.stop(*dead)
    fleet.run(12)
    running = {host.node_id.hex() for host in fleet.world.living()}
    for host in fleet.world.living():
        assert host.engine.reached() == running - {host.node_id.hex()}
    fleet.run(TOLD_S - 12)
    assert sorted(fleet.said()) == [f"m{number} is down" for number in range(4)]


@pytest.mark.heavy
def test_a_newcomer_knows_who_runs_when_it_is_ready():
    fleet = Fleet(14, mesh_max=4)
    fleet.run(30)
    fleet.die(fleet.boxes[3], how="kill")
    new = fleet.add("new").host
    assert fleet.world.run_until(lambda: new.table.of_kind("notice"), 5)
    assert [m.value.name for m in new.machines.others() if not m.is_present] == ["m3"]
    assert len(new.engine.liveness.reached()) == 13
    for _ in range(50):
        fleet.run(0.1)
        for host in fleet.world.living():
            assert [m.value.name for m in host.machines.others() if not m.is_present] == ["m3"]


@pytest.mark.heavy
def test_one_bad_link_makes_nobody_miss_anybody(received):
    fleet = Fleet(12, mesh_max=4)
    received.clear()

    def anybody_missed():
        return any(not m.is_present for host in fleet.world.living() for m in host.machines.others())

    near = fleet.boxes[0]
    fleet.cut(near, next(iter(near.host.links.values())).peer_end.host.box)
    assert not fleet.world.run_until(anybody_missed, 20, every_s=0.2)
    assert received["MemberStates"] > 0


@pytest.mark.heavy
def test_a_goodbye_reaches_the_nodes_without_a_link_to_it():
    fleet = Fleet(12, mesh_max=4)
    fleet.stop(fleet.boxes[-1], how="leave")
    fleet.run(1)
    for host in fleet.world.living():
        (gone,) = [m for m in host.machines.others() if not m.is_present]
        assert gone.known.stopped


@pytest.mark.heavy
@pytest.mark.parametrize("mesh_max", [4, 64])
def test_a_node_that_stops_does_not_tell_that_its_peers_have(mesh_max):
    fleet = Fleet(6, mesh_max=mesh_max)
    leaving = fleet.boxes[-1].host
    first, second, *_ = (endpoint.peer_end.host for endpoint in leaving.links.values())
    fleet.cut(first.box, second.box)  # so the second knows of the first only from others
    fleet.run(20)
    leaving.feed(io.Stopping())
    # A real node's links end one by one, each with the node's own goodbye as the reason.
    leaving.feed(io.LinkDown(first.node_id, LEAVING, stopped=True))
    fleet.run(0.5)
    fleet.stop(leaving.box, how="leave")
    fleet.run(1)
    for host in fleet.world.living():
        assert [m.value.name for m in host.machines.others() if not m.is_present] == [leaving.box.name]


@pytest.mark.heavy
def test_a_new_disk_and_a_node_that_leaves_for_good_leave_nobody_missing():
    fleet = Fleet(11, mesh_max=4)
    web = fleet.add("web", forget_on_stop=True)
    fleet.settle()
    box = fleet.boxes[5]
    fleet.stop(web, how="leave")
    fleet.stop(box)
    box.disk = Disk("0" * 16)
    fleet.revive(box)
    fleet.run(TOLD_S)
    assert fleet.said() == ["m5 is back, with a new disk"]
    for host in fleet.world.living():
        assert [m.is_present for m in host.machines.others()] == [True] * 10
        assert host.engine.members.gone == []


@pytest.mark.heavy
def test_a_death_costs_few_registry_messages(received):
    fleet = Fleet(20)
    received.clear()
    fleet.die(fleet.boxes[0], how="kill")
    fleet.run(3)
    assert received["RegistryEntries"] < 19 * 18  # less than a single flood
    assert received["Push"] <= 3 * 18


@pytest.mark.heavy
def test_eight_of_twelve_die_then_a_ninth_and_seven_return():
    fleet = Fleet(12, mesh_max=6)
    fleet.run(WAKING_S)
    assert fleet.die(*fleet.boxes[:8]) < TOLD_S
    assert fleet.die(fleet.boxes[8]) < TOLD_S
    assert fleet.world.run_until(fleet.is_mesh, 70, every_s=1.0)
    fleet.revive(*fleet.boxes[:7])
    fleet.check_end()
    assert fleet.tiers() == {"partial"}
    assert len(fleet.said()) == 16


def test_a_goodbye_is_heard_by_peers_that_are_still_sending():
    fleet = Fleet(6, mesh_max=4, delay_s=(0.005, 0.1))
    leaving = fleet.boxes[-1].host
    peers = [endpoint.peer_end.host for endpoint in leaving.links.values()]
    for peer in peers:
        peer.feed(io.Probe([leaving.node_id], []))
    fleet.stop(leaving.box, how="leave")
    fleet.run(1)
    for peer in peers:
        assert leaving in peer.goodbyes
