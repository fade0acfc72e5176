"""The members as one node sees them."""

import pytest

from cluster.membership.roster import KnownNode
from cluster.protocol.messages import Profile
from cluster.registry.machines import RELAYED_S_MIN, Machine, MemberValue

NODE = bytes(16)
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
