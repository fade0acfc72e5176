"""Which peers get an entry that a node has received from its author."""

from types import SimpleNamespace

import pytest

from cluster.membership.link_state import LinkState
from cluster.membership.topology import Topology
from cluster.protocol.engine_io import Now
from cluster.protocol.messages import LINKS_FEATURE, Links, Profile

# The two delegates follow the author on the ring of ids.
AUTHOR, FIRST_DELEGATE, SECOND_DELEGATE, ME, NEW_NEIGHBOUR, OTHER = (bytes([n]) * 16 for n in range(6))
NOW = Now(0.0, 0)


def entry(author, number, neighbours):
    return Links(Profile(author), number, b"".join(neighbours))


@pytest.mark.parametrize(
    ("reached_by", "receivers"),
    [([FIRST_DELEGATE], [OTHER]), ([SECOND_DELEGATE], [OTHER]), ([FIRST_DELEGATE, SECOND_DELEGATE], [])],
    ids=["first", "second", "both"],
)
def test_an_added_link_is_left_to_the_delegates_only_if_both_reach_the_peer(reached_by, receivers):
    """One delegate may have failed unnoticed."""
    peer = SimpleNamespace(hello=SimpleNamespace(features=[LINKS_FEATURE]))
    peers = dict.fromkeys([AUTHOR, FIRST_DELEGATE, SECOND_DELEGATE, NEW_NEIGHBOUR, OTHER], peer)
    topology = Topology(ME, peers.keys())
    for delegate in (FIRST_DELEGATE, SECOND_DELEGATE):
        neighbours = [AUTHOR, ME]
        if delegate in reached_by:
            neighbours.append(OTHER)
        topology.put(entry(delegate, 1, neighbours), NOW.s)
    before = [FIRST_DELEGATE, SECOND_DELEGATE, ME]
    topology.put(entry(AUTHOR, 1, before), NOW.s)
    link_state = LinkState(topology, peers, machine="")

    link_state.received(AUTHOR, entry(AUTHOR, 2, [*before, NEW_NEIGHBOUR]), NOW)

    assert [send.peer for send in link_state.tick(NOW)] == receivers
