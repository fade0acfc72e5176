"""The members as one node sees them."""

from random import Random
from types import SimpleNamespace

import pytest

from cluster.membership.candidates import Candidates
from cluster.membership.member_list import MemberList
from cluster.membership.roster import KnownNode, Roster
from cluster.membership.topology import Topology
from cluster.protocol.engine_io import Now
from cluster.protocol.messages import Profile
from cluster.registry.machines import RELAYED_S_MIN, Machine, Machines, MemberValue
from cluster.registry.table import RegistryTable

ME, NODE, RESTARTED = (bytes([number]) * 16 for number in range(3))
NAS = MemberValue("nas", NODE.hex(), 1)


@pytest.mark.parametrize(
    ("address", "left_s", "now_s", "was_met"),
    [
        ("10.0.0.1:7946", 0, 1, True),
        ("10.0.0.1:7946", 1, 20, True),
        ("", 0, 1, False),
        ("", 0, RELAYED_S_MIN, True),
        ("", 0, 20, True),
        ("", 1, 20, False),
        ("", 20, 30, True),
    ],
)
def test_a_peer_is_met_at_once_and_a_relayed_node_after_a_while(address, left_s, now_s, was_met):
    known = KnownNode(Profile(NODE), arrived_s=0, address=address, left_s=left_s)
    assert Machine("id", NAS, not left_s, NODE.hex(), known).was_met(now_s) is was_met


def test_a_member_that_was_never_reached_is_not_met():
    assert not Machine("id", NAS, True, NODE.hex(), None).was_met(100)


@pytest.mark.parametrize(
    ("nodes", "arrived_s"),
    [([NODE, NODE, NODE], 10), ([NODE, None, NODE], 30), ([NODE, NODE, RESTARTED], 30)],
    ids=["it stays", "it returns", "it restarts"],
)
def test_a_member_that_only_the_member_list_knows_arrives_anew_after_a_break(nodes, arrived_s):
    """`nodes` has the node that runs for the member at 10, 20 and 30 s. The roster knows none of them."""
    table, reached = RegistryTable(), {}
    liveness = SimpleNamespace(
        roster=Roster(Topology(ME, ()), {}),
        members=MemberList(ME),
        reached=lambda: reached,
        hears_facts=False,
    )
    machines = Machines(table, None, Candidates(ME, (), (), Random(1)), liveness)
    for now_s, node in zip((10, 20, 30), nodes, strict=True):
        reached = {node.hex(): "nas"} if node else {}
        if node:
            table.merge(table.edit("member/nas", MemberValue("nas", node.hex(), 1), now_s), bounded=False)
        machines.follow(Now(now_s, now_s * 1000))
    (machine,) = machines.others()
    assert machine.known == KnownNode(Profile(nodes[-1]), arrived_s)
