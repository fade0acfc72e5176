"""Test how nodes repair the loss of a record by announcements, before they compare all their records."""

from itertools import pairwise

import pytest

from cluster.broadcast.announcements import ANNOUNCE_PAUSE_S
from cluster.protocol.codec import FrameReader, wire_record
from cluster.protocol.messages import IHave, Push, Reconcile, WireRecord
from cluster.sync.session import FRUITLESS_S_MAX, PEER_ANSWER_S_MAX, SESSION_TIMEOUT_S
from tests.cluster.engine.meshes import is_push, make
from tests.fakes.mesh import Mesh, MeshNode
from validator import sign

SOON_S = 0.5
"""Less than the time until the next ping, which would repair everything anyway."""


def asks(frame: bytes) -> bool:
    """Return whether a frame belongs to a comparison of all records."""
    return any(isinstance(m, Reconcile) for m in FrameReader().feed(frame))


def lacking_a_link(count: int) -> Mesh:
    """Return a mesh whose first node has no link to the last, so that its records are announced."""
    mesh = make(count)
    mesh.cut = {frozenset((mesh.nodes[0].node_id, mesh.nodes[-1].node_id))}
    mesh.run(12)
    return mesh


def all_hold(mesh: Mesh, count: int) -> bool:
    return all(len(n.listing()) == count for n in mesh.nodes if n.alive)


def test_new_records_in_a_frame_with_a_duplicate_are_announced() -> None:
    """One node gets a message with a known and a new record. It must announce the new one to the others."""
    mesh = make(6)
    origin, receiver = mesh.nodes[0], mesh.nodes[3]
    old = origin.post("known to all", "old")
    mesh.run_until(lambda: all_hold(mesh, 1), SOON_S)
    mesh.lose = lambda sender, peer, frame: sender is origin and is_push(frame)
    new = origin.post("known to one", "new")
    mesh.lose = lambda sender, peer, frame: False
    push = Push([w for r in (old, new) for w in wire(origin, r.digest)], origin.node_id)
    receiver.take(origin.node_id, receiver.links[origin.node_id], push)

    mesh.run_until(lambda: all_hold(mesh, 2), SOON_S)


def wire(node: MeshNode, digest: bytes) -> list[WireRecord]:
    return [wire_record(r) for r in node.lookup([digest])]


@pytest.mark.heavy
@pytest.mark.parametrize("count", [3, 10])
def test_records_pushed_without_an_origin_reach_all_nodes_at_once(count: int) -> None:
    """If a peer sends a record that nobody asked for and that names no origin, nobody else will spread it. So
    the node spreads it itself, but not back to that peer.
    """
    mesh = make(count)
    mesh.run(1)  # until all nodes know all links
    first, member = mesh.nodes[:2]
    stray = WireRecord("stray", "raw", sign("raw"), member.now().wall_ms)
    first.take(member.node_id, first.links[member.node_id], Push([stray]))

    mesh.run_until(lambda: all(len(n.listing()) == 1 for n in mesh.nodes if n is not member), SOON_S)
    assert sum(n.payloads_in for n in mesh.nodes) <= count


def test_an_announced_record_is_requested_if_its_push_does_not_come() -> None:
    mesh = lacking_a_link(5)
    origin, unlucky = mesh.nodes[0], mesh.nodes[3]
    mesh.lose = lambda sender, peer, frame: sender is origin and peer == unlucky.node_id and is_push(frame)
    origin.post("hello", "id")

    assert mesh.run_until(mesh.equal, 1) < 0.3


@pytest.mark.heavy
def test_many_records_are_announced_together() -> None:
    """With one record per millisecond, a node sends announcements only every 50 ms. The first ones come after
    10 ms.
    """
    mesh = lacking_a_link(10)
    announced: list[float] = []

    def note(sender: MeshNode, peer: bytes, frame: bytes) -> bool:
        if sender is mesh.nodes[1] and any(isinstance(m, IHave) for m in FrameReader().feed(frame)):
            announced.append(mesh.now_s)
        return False

    mesh.lose = note
    begin_s = mesh.now_s
    for number in range(200):
        mesh.nodes[0].post("hello", f"r{number}")
        mesh.run(0.001)
    mesh.run(1)

    rounds = sorted(set(announced))
    assert 0.010 <= rounds[0] - begin_s < 0.013
    assert len(rounds) <= 200 / 50 + 2
    assert all(b - a > ANNOUNCE_PAUSE_S - 1e-6 for a, b in pairwise(rounds))


def test_when_a_link_is_lost_announcements_do_not_wait() -> None:
    """The first node dies while it sends many records. The others then announce at once what they got from
    it.
    """
    mesh = make(10)
    origin = mesh.nodes[0]
    origin.post("first", "first")
    mesh.run(0.015)
    mesh.lose = lambda sender, peer, frame: sender is origin and peer != mesh.nodes[5].node_id
    origin.post("second", "second")
    mesh.run(0.002)
    mesh.crash(origin)

    assert mesh.run_until(mesh.equal, 1) < ANNOUNCE_PAUSE_S


@pytest.mark.heavy
def test_a_new_node_gets_no_record_twice_while_it_copies() -> None:
    """While a new node copies all records, another node begins to compare records with it. Each record still
    arrives only once.
    """
    mesh = make(1)
    for number in range(2000):
        mesh.nodes[0].post("hello", f"r{number}")
    joiner = mesh.add(9)
    mesh.run_until(lambda: 500 <= len(joiner) < 2000, 5)
    mesh.nodes[0].compare()
    mesh.run_until(lambda: len(joiner) == 2000, 5)
    mesh.run(1)

    assert joiner.payloads_in == 2000


def test_a_node_is_ready_although_a_peer_does_not_answer() -> None:
    """The peer holds a record that the node cannot find. The node gives up in the end, and says so."""
    mesh = make(1)
    for number in range(100):
        mesh.nodes[0].post("hello", f"r{number}")
    reader = mesh.add(8)
    reader.post("hello", "its own")
    other = mesh.add(9)
    mesh.lose = lambda sender, peer, frame: sender is other and peer == reader.node_id and asks(frame)
    mesh.run_until(lambda: len(other) == 100, 5)

    mesh.run_until(lambda: other.engine.ready, FRUITLESS_S_MAX + SESSION_TIMEOUT_S + 2)
    assert list(other.unfinished) == [reader.address]


def test_a_node_does_not_wait_for_ever_for_an_answer() -> None:
    """The peer is busy copying records and does not answer, but clients post to it. After a while the node
    turns to other peers.
    """
    mesh = make(2)
    asking, busy = mesh.nodes
    mesh.lose = lambda sender, peer, frame: asks(frame)
    asking.compare()
    assert asking.engine.session_peer == busy.node_id
    seconds = 0
    while asking.engine.session_peer is not None and seconds < 100:
        busy.post("hello", f"r{seconds}")
        mesh.run(1)
        seconds += 1

    assert SESSION_TIMEOUT_S < seconds <= PEER_ANSWER_S_MAX + SESSION_TIMEOUT_S + 1


def test_a_peer_that_never_answers_is_asked_less_and_less() -> None:
    """Otherwise such a peer would take the time of peers that do answer."""
    mesh = make(2)
    mesh.lose = lambda sender, peer, frame: asks(frame) or is_push(frame)
    for node in mesh.nodes:
        node.post("hello", node.address)
    before = sum(n.engine.totals()["sync_rounds_total"] for n in mesh.nodes)
    mesh.run(100)

    tries = sum(n.engine.totals()["sync_rounds_total"] for n in mesh.nodes) - before
    assert 2 <= tries <= 15


def test_a_large_record_that_follows_a_small_one_is_asked_for_at_once() -> None:
    """The first node has just sent a small record. But it only announces the large one, so the others must
    not wait for it.
    """
    mesh = Mesh()
    nodes = [mesh.add(n) for n in range(3)]
    mesh.run_until(mesh.linked, 10)
    nodes[0].post("small", "1")
    mesh.run(0.01)
    nodes[0].post("x" * 200_000, "2")

    assert mesh.run_until(lambda: all(len(n.listing()) == 2 for n in nodes), 1) < 0.02
