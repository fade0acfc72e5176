"""What a newcomer costs the older nodes, and how tables that have missed its entries are repaired."""

from collections import Counter
from itertools import combinations

import pytest

from cluster.membership.hyparview import INTRODUCERS
from cluster.membership.peers import PING_BUSY_S
from cluster.membership.roster import Roster
from cluster.protocol.codec import encode
from cluster.protocol.messages import Links, Profile
from tests.sim.host import Host
from tests.sim.world import Machine, World

OLDER = 8
MACHINES = [Machine(f"10.0.0.{n + 1}:7946") for n in range(OLDER + 1)]
LINKS_TYPE = encode(Links(Profile(bytes(16)), 1, b""))[4]


def settled(*, is_star=False):
    """Return a world that lacks only the last machine, and the list that collects its trace."""
    lines = []
    world = World(1, (0.001, 0.01), multicast=False, watch=lines.append)
    if is_star:
        world.walls = {frozenset((a.address, b.address)) for a, b in combinations(MACHINES[1:], 2)}
    for machine in MACHINES[:-1]:
        Host(world, machine, (MACHINES[0].address,))
    world.run(3)
    return world, lines


def join(world):
    Host(world, MACHINES[-1], (MACHINES[0].address,))
    world.run(1)


def test_most_entries_of_a_join_leave_the_roster_alone(monkeypatch):
    world, _ = settled()
    older = [host.engine.roster for host in world.hosts]
    updated = []
    update = Roster.update
    monkeypatch.setattr(Roster, "update", lambda self, now_s: updated.append(self) or update(self, now_s))
    join(world)
    assert all(len(roster.present) == OLDER for roster in older)
    assert sum(roster in older for roster in updated) < OLDER * OLDER * 3 / 4


@pytest.mark.heavy
@pytest.mark.parametrize("is_star", [False, True])
def test_pings_repair_lost_entries_without_a_table_on_each_link(is_star):
    world, lines = settled(is_star=is_star)
    world.loss = {LINKS_TYPE: 1.0}
    join(world)
    world.loss = {}
    lines.clear()
    assert len({host.engine.topology.checksum for host in world.hosts}) > 1

    world.run(6)
    assert len({host.engine.topology.checksum for host in world.hosts}) == 1
    assert {host.engine.size for host in world.hosts} == {OLDER + 1}
    assert sum(line.endswith(" Links") for line in lines) < 5 * OLDER * OLDER  # Whole tables take 570.


def test_a_death_is_heard_of_past_a_link_that_has_failed_unnoticed():
    world = World(1, (0.04, 0.05), multicast=False)  # Such links time out after 15 s.
    *mesh, hidden = MACHINES[:6]
    world.walls = {frozenset((hidden.address, other.address)) for other in mesh[1:]}
    server, observer, *_, home = [Host(world, machine, (mesh[0].address,)) for machine in (*mesh, hidden)]
    world.run(8)
    assert home.node_id in observer.engine.roster.present

    world.walls.add(frozenset((server.address, observer.address)))
    home.crash(power=True)
    world.run(PING_BUSY_S)
    assert server.node_id in observer.engine.membership.peers
    assert home.node_id in observer.engine.roster.departed


@pytest.mark.heavy
def test_only_a_few_nodes_tell_the_rest_of_a_newcomer():
    lines = []
    world = World(1, (0.001, 0.01), multicast=False, watch=lines.append)
    *mesh, last = [Machine(f"10.0.0.{n + 1}:7946") for n in range(17)]
    *_, unlinked = [Host(world, machine, (mesh[0].address,)) for machine in mesh]
    world.walls = {frozenset((last.address, machine.address)) for machine in mesh[INTRODUCERS:]}
    newcomer = Host(world, last, (mesh[0].address,))
    world.run(2)
    lines.clear()
    world.walls = {frozenset((last.address, unlinked.address))}
    world.run(10)

    assert len(unlinked.engine.topology.neighbours(newcomer.node_id)) == 15
    heard = Counter(line.split()[-1] for line in lines if f" {unlinked} < " in line)
    assert heard["Peers"] == 0
    assert heard["Links"] < 20  # Eleven nodes send their own entries. If all forwarded too, it would be 39.


def with_cut_delegates():
    """Return a mesh in which the observer lacks a link to the author, and has just lost its delegates."""
    world = World(1, (0.001, 0.01), multicast=False)
    author, observer, *others = [
        Host(world, machine, (MACHINES[0].address, MACHINES[2].address)) for machine in MACHINES[:6]
    ]
    world.walls = {frozenset((author.address, observer.address))}
    world.run(5)
    assert author.node_id not in observer.engine.membership.peers
    others.sort(key=lambda host: (host.node_id < author.node_id, host.node_id))
    world.walls |= {frozenset((host.address, observer.address)) for host in others[:2]}
    return world, author, observer, others


def test_a_lost_link_is_heard_of_although_both_delegates_are_cut_off():
    world, author, observer, others = with_cut_delegates()
    others[-1].crash(power=True)
    world.run(0.2)
    assert len(observer.engine.topology.neighbours(author.node_id)) == 3


def test_a_node_behind_the_author_counts_although_both_delegates_are_cut_off():
    world, author, observer, others = with_cut_delegates()
    hidden = MACHINES[-1]
    world.walls |= {frozenset((hidden.address, host.address)) for host in (observer, *others)}
    Host(world, hidden, (author.address,))
    world.run(0.3)
    assert observer.engine.size == 7
