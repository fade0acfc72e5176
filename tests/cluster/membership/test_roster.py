"""The roster of a site in a large star."""

from cluster.membership.peers import Peer
from cluster.membership.roster import Roster
from cluster.membership.topology import Topology
from cluster.protocol.messages import Hello, Links, Profile


def test_a_site_that_loses_a_whole_star_still_dials_its_server():
    server, me, *sites = (number.to_bytes(16) for number in range(121))
    hello = Hello(1, 1, [], server, 0, "c", "server", 7946, "", "r", 0, 0)
    peers = {server: Peer(hello, "10.0.0.1:7946", dialled=True, up_s=0.0, heard_s=0.0, pinged_s=0.0)}
    topology = Topology(me, peers.keys())
    topology.put(Links(Profile(server), 1, b"".join([me, *sites])), 0.0)
    roster = Roster(topology, peers)
    roster.update(0.0)

    peers.clear()
    topology.changed()
    no_longer_dialled = roster.update(1.0)

    assert server not in no_longer_dialled
    assert {roster.departed[site].behind for site in sites} == {server}
