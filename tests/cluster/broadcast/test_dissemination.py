"""Test how a node in a large cluster gets a record that was only announced to it.

Records spread along a tree for each node that accepts them (the origin). A node gets them from its parent in
that tree, and announcements from its other peers. If a record is late, the node asks for it (`Want`) and can
make the peer a parent (`Graft`).
"""

from random import Random

import pytest

from cluster.broadcast.dissemination import Dissemination
from cluster.broadcast.pull import BEHIND_S_MAX, FULL_PAUSE_S, GRAFT_S_MAX, STREAM_S, Pull
from cluster.membership.member_list import MemberList
from cluster.membership.topology import Topology
from cluster.protocol.engine_io import Now, RecordsReceived, Send
from cluster.protocol.messages import Graft, IHave, Prune, Want
from cluster.protocol.replica import Admitted
from tests.cluster.links.fakes import FakeReplica, lan_peers

ME, PARENT, OTHER, THIRD, ORIGIN = (bytes([i]) * 16 for i in (9, 1, 2, 3, 4))
PEERS = (PARENT, OTHER, THIRD)
LOST = b"\xee" * 32


class Leaf:
    """A node with three peers. One of them is its parent in all trees."""

    def __init__(self) -> None:
        self.dissemination = Dissemination(
            PEERS, FakeReplica([]), MemberList(ME), Pull(lan_peers(*PEERS)), Topology(ME, PEERS), Random(1)
        )
        self.dissemination.set_partial(partial=True)
        self.pushed = 0

    def push(self, origin: bytes, s: float) -> None:
        """Receive one more record of this origin from the parent."""
        self.pushed += 1
        event = RecordsReceived(PARENT, Admitted([self.pushed.to_bytes(32, "big")]), origin=origin)
        self.dissemination.received(event, Now(s, 0))

    def ihave(self, peer: bytes, s: float) -> None:
        """Receive an announcement of a record of `ORIGIN` that was lost."""
        self.dissemination.ihave(peer, IHave(ORIGIN, LOST), Now(s, 0))

    def said(self, s: float) -> list[Send]:
        """Return what the node sends at this time about that record or its tree."""
        effects = [e for e in self.dissemination.tick(Now(s, 0)) if isinstance(e, Send)]
        return [e for e in effects if e.message in (Want(LOST), Graft(ORIGIN))]

    def waits_s(self, origin: bytes) -> float:
        """Return how long the node waits for a record that `OTHER` has announced, while the parent sends
        records of this origin.
        """
        self.push(ORIGIN, 0.0)
        self.push(origin, 1.0)
        self.ihave(OTHER, 1.0)
        s = 1.0
        while not self.said(s):
            s += STREAM_S / 8
            self.push(origin, s)
        return s - 1.0


@pytest.mark.parametrize("origin", [ORIGIN, PARENT], ids=["of this origin", "of its own"])
def test_a_record_that_the_parent_only_announces_is_requested_at_once(origin: bytes) -> None:
    """A parent announces a record if its send queue was full. Then it will not send the record by itself.

    The node also sends a graft. Otherwise the parent might go on announcing all later records instead of
    sending them.
    """
    leaf = Leaf()
    leaf.push(ORIGIN, 0.0)
    leaf.push(origin, 1.0)
    leaf.ihave(PARENT, 1.0)
    assert leaf.said(1.0) == [Send(PARENT, Want(LOST)), Send(PARENT, Graft(ORIGIN))]


def test_a_node_waits_while_its_parent_sends_records_of_the_origin() -> None:
    """A link keeps the order of records. While the parent sends records of the same origin, the missing one
    may still be on its way. Records of other origins say nothing about it.
    """
    assert BEHIND_S_MAX <= Leaf().waits_s(ORIGIN) <= BEHIND_S_MAX + 2 * STREAM_S
    assert Leaf().waits_s(PARENT) <= GRAFT_S_MAX + STREAM_S / 8


def test_a_graft_is_answered_with_the_records_that_were_not_sent() -> None:
    """The node does not announce records that it has already sent to that peer. The peer would ask for them
    again.
    """
    leaf = Leaf()
    leaf.dissemination.prune(THIRD, Prune(ORIGIN), Now(0.0, 0))
    leaf.push(ORIGIN, 1.0)
    assert leaf.dissemination.graft(OTHER, Graft(ORIGIN)) == []
    told = Send(THIRD, IHave(ORIGIN, leaf.pushed.to_bytes(32, "big")))
    assert leaf.dissemination.graft(THIRD, Graft(ORIGIN)) == [told]


def test_a_large_record_is_announced_also_if_it_is_posted_with_small_ones() -> None:
    small, large = b"s" * 32, b"l" * 32
    effects = Leaf().dissemination.posted([small], [large], Now(0.0, 0))
    told = [e for e in effects if isinstance(e, Send) and isinstance(e.message, IHave)]
    assert [(e.peer, e.message.digests) for e in told] == [(peer, large) for peer in PEERS]


def test_a_node_whose_store_is_full_requests_nothing_for_a_while() -> None:
    """Otherwise it would fetch every announced record only to drop it."""
    leaf = Leaf()
    leaf.push(ORIGIN, 0.0)
    leaf.dissemination.received(RecordsReceived(PARENT, Admitted(full=True), origin=ORIGIN), Now(0.0, 0))
    leaf.ihave(PARENT, 0.0)
    assert leaf.said(0.0) == []
    leaf.push(ORIGIN, FULL_PAUSE_S)
    leaf.ihave(PARENT, FULL_PAUSE_S)
    assert Send(PARENT, Want(LOST)) in leaf.said(FULL_PAUSE_S)
