"""How far a session compares while pushes still arrive over slow links."""

import pytest

from cluster.broadcast.pull import Pull
from cluster.membership.topology import Topology
from cluster.sync.turns import Turns
from tests.cluster.links.fakes import FakeReplica, lan_peers

ME, A, B = (bytes([number]) * 16 for number in range(3))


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
