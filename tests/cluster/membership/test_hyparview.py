"""Test how many links a node keeps, and with which nodes.

In a small cluster every node links with every other (full mesh). In a large one each node links with only a
few (partial views, as in HyParView).
"""

from random import Random

import pytest

from cluster.membership.hyparview import (
    ACTIVE_SLACK,
    JOIN_HOPS,
    PASSIVE_HOPS,
    PROBE_S,
    SETTLE_S,
    SIZE_HINT_S,
    TOLD_MAX,
    TRIM_MIN,
    HyParView,
)
from cluster.membership.member_list import MemberList
from cluster.membership.peers import Membership
from cluster.membership.topology import Topology
from cluster.protocol.engine_io import CloseLink, DialPeer, Effect, LinkUp, Now, Send
from cluster.protocol.messages import (
    ForwardJoin,
    Hello,
    Links,
    Member,
    Peers,
    Profile,
    Shuffle,
    Shuffled,
    WireRecord,
)
from cluster.protocol.replica import Admitted

ME = (500).to_bytes(16, "big")
MESH_MAX, MESH_BACK = 20, 15
START_MS = 1_700_000_000_000


def node(number: int) -> bytes:
    return number.to_bytes(16, "big")


def member(number: int) -> Member:
    return Member(node(number), f"10.0.{number // 256}.{number % 256}:7946")


def now(seconds: float) -> Now:
    """Return both clocks, `seconds` after the start."""
    return Now(seconds, START_MS + int(seconds * 1000))


class LocalNode:
    """The views of one node, with the parts that they need."""

    def __init__(self, *join: str) -> None:
        rng = Random(1)
        self.membership = Membership(ME, join, rng)
        self.members = MemberList(ME)
        self.topology = Topology(ME, self.membership.peers.keys())
        self.hyparview = HyParView(self.membership, self.members, self.topology, rng, MESH_MAX, MESH_BACK)

    def add_facts(self, *numbers: int) -> None:
        for number in numbers:
            other = MemberList(node(number))
            other.met(hello(number), member(number).address.partition(":")[0])
            held = other.lookup(other.publish(now(0.0)))
            assert held is not None
            self.members.admit([WireRecord(held.id, held.raw, "", held.time_stamp)], now(0.0), Admitted())
        self.hyparview.resize(now(0.0))

    def up(
        self, number: int, at_s: float = 0.0, *, size: int = 1, links: int = 3, dialled: bool = True
    ) -> list[Effect]:
        event = LinkUp(hello(number, size, links), hello(500), member(number).address, dialled)
        self.membership.link_up(event, now(at_s))
        return self.hyparview.link_up(event, now(at_s))

    def down(self, number: int, at_s: float = 0.0) -> None:
        self.membership.link_down(node(number), "gone", now(at_s))
        self.hyparview.link_down(now(at_s))


def hello(number: int, size: int = 1, links: int = 3) -> Hello:
    return Hello(1, 1, [], node(number), 0, "c", f"n{number}", 7946, "", "r", 0, 0, "", size, links)


def large(*join: str) -> LocalNode:
    """Return a node in a cluster of 101. It is linked with its two ring neighbours and as many others as it
    accepts.
    """
    local = LocalNode(*join)
    local.add_facts(*range(450, 500), *range(501, 551))
    for number in (499, 501, *range(450, 450 + local.hyparview.active_max + ACTIVE_SLACK)):
        local.up(number)
    return local


def sent(effects: list[Effect]) -> dict[bytes, object]:
    """Return the message that each peer gets."""
    return {e.peer: e.message for e in effects if isinstance(e, Send)}


def dials(effects: list[Effect]) -> set[str]:
    return {e.address for e in effects if isinstance(e, DialPeer)}


# --- full mesh or partial views -------------------------------------------------------------------------


def test_a_new_peer_is_introduced_only_to_the_peers_that_are_not_linked_with_it() -> None:
    local = LocalNode()
    local.up(1)
    local.up(2)
    local.topology.put(Links(Profile(node(1)), 1, ME + node(3)), 0.0)
    local.topology.put(Links(Profile(node(2)), 1, ME + node(1)), 0.0)
    assert sent(local.up(3)) == {node(2): Peers([member(3)]), node(3): Peers([member(1), member(2)])}


def test_the_views_change_above_one_size_and_back_below_another() -> None:
    """The node changes to partial views above `MESH_MAX` members and back to the full mesh below `MESH_BACK`.
    Between them nothing changes.
    """
    local = LocalNode()
    local.add_facts(*range(1, MESH_MAX))
    assert (local.hyparview.size, local.hyparview.partial) == (MESH_MAX, False)
    local.up(MESH_MAX)
    assert (local.hyparview.size, local.hyparview.partial) == (MESH_MAX + 1, True)
    for number in range(MESH_BACK, MESH_MAX):
        local.members.admit([leaving(number)], now(1.0), Admitted())
    local.hyparview.resize(now(1.0))
    assert (local.hyparview.size, local.hyparview.partial) == (MESH_BACK + 1, True)
    local.members.admit([leaving(1), leaving(2)], now(1.0), Admitted())
    local.hyparview.resize(now(1.0))
    assert (local.hyparview.size, local.hyparview.partial) == (MESH_BACK - 1, False)


def leaving(number: int) -> WireRecord:
    """Return the message with which a node leaves the cluster."""
    other = MemberList(node(number))
    other.met(hello(number), member(number).address.partition(":")[0])
    held = other.lookup(other.publish(now(1.0), leaving=True))
    assert held is not None
    return WireRecord(held.id, held.raw, "", held.time_stamp)


def test_back_in_the_full_mesh_every_member_is_dialled() -> None:
    """The node finds the addresses in the member list."""
    local = large()
    local.members.expire(1000.0)
    local.add_facts(*range(1, 10))
    for number in [*range(450, 470), 499, 501]:
        local.down(number, 1000.0)
    assert not local.hyparview.partial
    found = set[str]()
    for step in range(20):
        found |= dials(local.hyparview.tick(now(1001.0 + step * 2)))
        for address in found:
            local.membership.candidates.mark_own(address, now(1001.0 + step * 2))
    assert {member(i).address for i in range(1, 10)} <= found


def test_a_peers_cluster_size_counts_until_the_member_list_is_here() -> None:
    """Otherwise a new node in a large cluster would connect to a thousand nodes. It trusts a peer's number
    until it has its own member list.
    """
    local = LocalNode()
    local.up(1, size=1000)
    assert (local.hyparview.size, local.hyparview.partial) == (1000, True)
    local.hyparview.resize(now(SIZE_HINT_S - 0.1))
    assert local.hyparview.partial
    local.hyparview.resize(now(SIZE_HINT_S))
    assert (local.hyparview.size, local.hyparview.partial) == (2, False)


def test_a_small_cluster_does_not_count_a_node_that_left() -> None:
    """In a small cluster the node counts its links. It must not use the number that a peer sent when that
    link opened.
    """
    local = LocalNode()
    local.up(1, size=3)
    local.up(2, size=3)
    local.down(2, 1.0)
    assert local.hyparview.size == 2


@pytest.mark.parametrize(("size", "links"), [(21, 6), (148, 6), (149, 7), (1000, 8), (10_000, 11)])
def test_the_active_view_grows_with_the_logarithm(size: int, links: int) -> None:
    """A node keeps ln(size) + 1 links, but at least six."""
    local = LocalNode()
    local.up(1, size=size)
    assert local.hyparview.active_max == links


@pytest.mark.parametrize(("lost", "is_due"), [(1, False), (ACTIVE_SLACK, False), (ACTIVE_SLACK + 1, True)])
def test_a_lost_link_is_replaced_at_once_only_if_the_active_view_is_short(lost, is_due):
    local = large()
    local.hyparview.tick(now(1.0))
    for number in range(450, 450 + lost):
        local.down(number, 1.01)
    assert (local.hyparview.deadline_s == 1.01) is is_due


# --- accepting and closing links ------------------------------------------------------------------------


def test_a_full_view_still_accepts_new_nodes_ring_neighbours_and_strangers() -> None:
    """A node that has all its links still accepts three kinds of peers: those without another link, ring
    neighbours, and nodes that are not on the member list. Without them the cluster could fall apart.
    """
    local = large()
    refusal = local.hyparview.refusal(hello(490))
    assert refusal is not None
    assert refusal[0] == "full"
    assert local.hyparview.refusal(hello(490, links=0)) is None
    assert local.hyparview.refusal(hello(999)) is None
    assert local.hyparview.refusal(hello(501)) is None
    local.down(450)
    assert local.hyparview.refusal(hello(490)) is None


def test_a_full_mesh_refuses_nobody() -> None:
    """The full mesh has a limit of its own, tested elsewhere."""
    local = LocalNode()
    for number in range(1, MESH_MAX):
        local.up(number)
    assert local.hyparview.refusal(hello(400)) is None


def test_surplus_links_are_closed_a_few_at_a_time() -> None:
    """When a full mesh changes to partial views, the node closes a few links at a time. It keeps ring
    neighbours and new links.
    """
    local = large()
    assert not [e for e in local.hyparview.tick(now(10.0)) if isinstance(e, CloseLink)]
    for number in range(470, 470 + 3 * TRIM_MIN):
        local.up(number, 10.5)
    assert not {e.peer for e in local.hyparview.tick(now(11.0)) if isinstance(e, CloseLink)} & {
        node(n) for n in (*range(470, 470 + 3 * TRIM_MIN), 499, 501)
    }
    gone = {e.peer for e in local.hyparview.tick(now(11.5 + SETTLE_S)) if isinstance(e, CloseLink)}
    assert len(gone) == TRIM_MIN
    assert not gone & {node(499), node(501)}


# --- connecting to others -------------------------------------------------------------------------------


def test_ring_neighbours_are_dialled_at_once_and_lost_links_are_replaced() -> None:
    """The node finds new peers in the member list if it knows no others."""
    local = large()
    local.down(501, 5.0)
    assert member(501).address in dials(local.hyparview.tick(now(6.0)))
    for number in range(450, 450 + 3 + ACTIVE_SLACK):
        local.down(number, 7.0)
    fresh = dials(local.hyparview.tick(now(8.0))) - {member(501).address}
    assert len(fresh) == 3


def test_with_all_links_up_only_a_stranger_is_dialled_now_and_then() -> None:
    """In this way, parts of a cluster that do not know each other find together."""
    local = large()
    candidates = local.membership.candidates
    candidates.add_members([member(480)], now(1.0))
    candidates.beacon(node(999), "10.9.9.9:7946", now(1.0))
    found: list[str] = []
    for second in range(2, 2 + int(PROBE_S)):
        found += dials(local.hyparview.tick(now(float(second))))
    assert found == ["10.9.9.9:7946"]


def test_other_addresses_of_a_linked_name_are_tried() -> None:
    """If one DNS name stands for all nodes, it can join parts of a cluster that do not know each other."""
    local = large("all:7946")
    local.membership.candidates.resolved("all:7946", [member(499).address, "10.9.9.9:7946"], "", now(1.0))
    found = [
        a for second in range(2, 2 + int(PROBE_S)) for a in dials(local.hyparview.tick(now(float(second))))
    ]
    assert found == ["10.9.9.9:7946"]


# --- messages that are passed from node to node ---------------------------------------------------------


def test_a_new_node_gets_addresses_and_is_introduced() -> None:
    """The new node gets the addresses of some members. A few linked peers get a ForwardJoin message, which
    introduces the new node and is passed on at random.
    """
    local = large()
    messages = sent(local.up(700, 5.0, links=0, dialled=False))
    told = messages.pop(node(700))
    assert isinstance(told, Peers)
    assert 0 < len(told.members) <= TOLD_MAX
    assert len(messages) == local.hyparview.active_max
    assert set(map(type, messages.values())) == {ForwardJoin}
    assert all(m == ForwardJoin(member(700), JOIN_HOPS) for m in messages.values())


def test_an_introduction_is_passed_on_and_ends_with_a_connection() -> None:
    """In the second half of its way, each node that gets the message remembers the new node. The last one
    connects to it, even if it has enough links.
    """
    local = large()
    for hops in range(JOIN_HOPS, 0, -1):
        ((peer, message),) = sent(
            local.hyparview.forward_join(node(450), ForwardJoin(member(700), hops), now(5.0))
        ).items()
        assert message == ForwardJoin(member(700), hops - 1)
        assert peer != node(450)
        known = member(700) in [
            Member(c.node_id or b"", c.address) for c in local.membership.candidates.passive
        ]
        assert known == (hops <= PASSIVE_HOPS)
    for newcomer in (300, 700):  # a lower and a higher id than ours: we must connect in both cases
        local = large()
        assert local.hyparview.forward_join(node(450), ForwardJoin(member(newcomer), 0), now(5.0)) == []
        assert member(newcomer).address in dials(local.hyparview.tick(now(5.0)))


def test_an_introduction_ends_at_the_new_node_or_its_peers() -> None:
    """They are linked already, so the message is not passed on."""
    local = large()
    assert local.hyparview.forward_join(node(450), ForwardJoin(Member(ME, "10.0.0.1:1"), 3), now(5.0)) == []
    assert local.hyparview.forward_join(node(450), ForwardJoin(member(451), 3), now(5.0)) == []


def test_a_shuffle_is_passed_on_and_its_answer_comes_back_the_same_way() -> None:
    """The first and the last node exchange addresses. The nodes between them only pass the messages on."""
    local = large()
    shuffle = Shuffle([member(700)], node(600) + node(450), 2)
    ((peer, onward),) = sent(local.hyparview.shuffle(node(450), shuffle, now(5.0))).items()
    assert peer != node(450)
    assert onward == Shuffle([member(700)], node(600) + node(450) + ME, 1)

    ((back, answer),) = sent(
        local.hyparview.shuffle(node(450), Shuffle([member(700)], node(600) + node(450), 0), now(5.0))
    ).items()
    assert back == node(450)
    assert isinstance(answer, Shuffled)
    assert answer.path == node(600)
    assert answer.members
    assert any(c.address == member(700).address for c in local.membership.candidates.passive)

    ((before, rest),) = sent(
        local.hyparview.shuffled(Shuffled([member(701)], node(600) + node(451)), now(5.0))
    ).items()
    assert (before, rest) == (node(451), Shuffled([member(701)], node(600)))
    assert local.hyparview.shuffled(Shuffled([member(702)], b""), now(5.0)) == []
    addresses = {c.address for c in local.membership.candidates.passive}
    assert member(702).address in addresses
    assert member(701).address not in addresses


def test_a_shuffle_ends_when_its_path_is_full() -> None:
    """The message lists the nodes that it has passed. If the list were too long, the next node would ban the
    honest node that sent it.
    """
    local = large()
    path = b"".join(node(number) for number in range(17))
    [answer] = local.hyparview.shuffle(node(450), Shuffle([member(7)], path, 16), now(0.0))
    assert isinstance(answer, Send)
    assert isinstance(answer.message, Shuffled)
    [onward] = local.hyparview.shuffle(node(450), Shuffle([member(7)], path[16:], 16), now(0.0))
    assert isinstance(onward, Send)
    assert onward.message == Shuffle([member(7)], path[16:] + ME, 15)


def test_loopback_addresses_of_other_machines_are_ignored() -> None:
    """A loopback address of another machine would lead back to this one."""
    local = large()
    local.members.met(hello(500), "10.0.0.7")
    stray = Member(node(701), "127.0.0.1:7946")
    local.hyparview.shuffled(Shuffled([stray, member(702)], b""), now(5.0))
    addresses = {c.address for c in local.membership.candidates.passive}
    assert member(702).address in addresses
    assert stray.address not in addresses
