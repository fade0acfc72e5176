"""What the roster remembers of nodes that have left."""

import pytest

from cluster.membership.peers import Peer
from cluster.membership.roster import Roster
from cluster.membership.topology import Topology
from cluster.protocol.engine_io import LINK_REPLACED
from cluster.protocol.messages import Hello, Links, Profile


def peers_with(server):
    hello = Hello(1, 1, [], server, 0, "c", "server", 7946, "", "r", 0, 0)
    return {server: Peer(hello, "10.0.0.1:7946", dialled=True, up_s=0.0, heard_s=0.0, pinged_s=0.0)}


def test_a_site_that_loses_a_whole_star_still_dials_its_server():
    server, me, *sites = (number.to_bytes(16) for number in range(121))
    peers = peers_with(server)
    topology = Topology(me, peers.keys())
    topology.put(Links(Profile(server), 1, b"".join([me, *sites])), 0.0)
    roster = Roster(topology, peers)
    roster.update(0.0)

    peers.clear()
    topology.changed()
    no_longer_dialled = roster.update(1.0)

    assert server not in no_longer_dialled
    assert {roster.departed[site].behind for site in sites} == {server}


@pytest.mark.parametrize(
    ("links", "lone"),
    [
        ({1: [0]}, set()),
        ({1: [0, 2], 2: [1]}, {2}),
        ({1: [0, 2, 3], 2: [1], 3: [1]}, {2, 3}),
        ({1: [0, 2, 3], 2: [1, 3], 3: [1, 2]}, set()),
        ({1: [0, 2], 2: [1, 3], 3: [2]}, set()),
    ],
)
def test_a_node_behind_a_lost_relay_is_lone_if_it_had_links_only_to_former_peers(links, lone):
    """This is node 0, and node 1 is its only peer. `links` has the neighbours of each node."""
    ids = [number.to_bytes(16) for number in range(4)]
    peers = peers_with(ids[1])
    topology = Topology(ids[0], peers.keys())
    for node, neighbours in links.items():
        topology.put(Links(Profile(ids[node]), 1, b"".join(ids[each] for each in neighbours)), 0.0)
    roster = Roster(topology, peers)
    roster.update(0.0)

    peers.clear()
    topology.changed()
    roster.update(1.0)

    assert {node for node in links if roster.departed[ids[node]].is_lone} == lone


def test_a_replaced_link_is_no_drop():
    roster = Roster(Topology(bytes(16), ()), {})
    for reason in ("timed out", LINK_REPLACED):
        roster.link_down(b"peer", reason, 1.0, stopped=False)
    assert roster.drops(b"peer", 2.0) == 1
