"""When an engine pings a peer that keeps sending."""

from itertools import pairwise

import pytest

from cluster.membership.peers import PING_BUSY_S
from cluster.protocol.codec import FrameReader
from cluster.protocol.messages import Ping, Pong
from tests.cluster.engine.meshes import make


def test_a_late_pong_does_not_postpone_the_next_ping():
    mesh = make(2)
    reader, sender = mesh.nodes
    pinged_s = []
    pongs = []

    def hold_back(node, peer, frame):
        """The sender's pings are lost, and the test delivers its pongs."""
        (message,) = FrameReader().feed(frame)
        if node is reader and isinstance(message, Ping):
            pinged_s.append(mesh.now_s)
        if node is sender and isinstance(message, Pong):
            pongs.append(message)
        return node is sender and isinstance(message, Ping | Pong)

    mesh.lose = hold_back
    for number in range(100):
        mesh.at(mesh.now_s + number / 4, lambda id=str(number): sender.post("x", id))
    mesh.run_until(lambda: bool(pongs), 10)
    mesh.run(0.5)
    reader.take(sender.node_id, reader.links[sender.node_id], pongs[0])
    mesh.run_until(lambda: len(pinged_s) == 2, 10)

    assert PING_BUSY_S - 0.1 < pinged_s[1] - pinged_s[0] < PING_BUSY_S + 0.1


@pytest.mark.heavy
def test_a_large_mesh_pings_in_groups_and_no_more_often():
    mesh = make(10)
    for number in range(11, 21):
        mesh.add(number)
        mesh.run(0.37)
    mesh.run(20)
    lowest = min(mesh.nodes, key=lambda node: node.node_id)
    pinged_s = []

    def note(node, _peer, frame):
        if node is lowest and any(isinstance(message, Ping) for message in FrameReader().feed(frame)):
            pinged_s.append(mesh.now_s)
        return False

    mesh.lose = note
    mesh.run(4 * PING_BUSY_S)
    assert len(pinged_s) == 4 * 19
    assert min(later - earlier for earlier, later in pairwise(sorted(set(pinged_s)))) > 1
