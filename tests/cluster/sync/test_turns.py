"""Which sessions run together, and how far one compares while pushes still arrive over slow links."""

import pytest

from cluster.broadcast.pull import Pull
from cluster.membership.topology import Topology
from cluster.sync.session import Session
from cluster.sync.turns import Turns
from tests.cluster.links.fakes import FakeReplica, lan_peers

ME, A, B, COMMON = (bytes([number]) * 16 for number in range(4))


@pytest.mark.parametrize(
    ("rtt_s", "now_s", "until_ms"),
    [(0.3, 100, 5_000), (0.3, 200, None), (0.001, 100, None)],
    ids=["slow links", "the pushes have ended", "local links"],
)
def test_the_pusher_that_lags_most_sets_the_bound(rtt_s, now_s, until_ms):
    peers = lan_peers(A, B)
    for node, pushed_ms in ((A, 9_000), (B, 5_000)):
        peers[node].least_answer_s = rtt_s
        peers[node].pushed_s = 100
        peers[node].pushed_ms = pushed_ms
    turns = Turns(peers, {}, Topology(ME, peers), FakeReplica([]), Pull(peers))

    assert turns.pushed_until_ms(A, now_s) == until_ms


@pytest.mark.parametrize(("rtt_s", "may_start"), [(0.001, True), (0.3, False)])
def test_far_peers_take_turns_only_if_their_common_neighbour_is_far_too(monkeypatch, rtt_s, may_start):
    peers = lan_peers(A, B, COMMON)
    peers[A].least_answer_s = peers[B].least_answer_s = 0.3
    peers[COMMON].least_answer_s = rtt_s
    monkeypatch.setattr(Topology, "neighbours", lambda self, node: {ME, COMMON})
    sessions = {A: Session(A, 0, 1, 100, joining=True, peer_records=0)}
    turns = Turns(peers, sessions, Topology(ME, peers), FakeReplica([]), Pull(peers))

    assert turns.may_start(B, 100) is may_start
