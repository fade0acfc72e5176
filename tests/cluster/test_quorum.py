"""Which nodes a receipt names."""

import pytest

from cluster.quorum import QuorumQueries
from tests.cluster.engine.meshes import make


@pytest.mark.parametrize(("is_posted", "crashes", "holders"), [(True, 0, 2), (True, 1, 1), (False, 0, 0)])
def test_the_holders_are_the_running_peers_that_have_confirmed(is_posted, crashes, holders):
    mesh = make(3)
    node, *peers = mesh.nodes
    queries = QuorumQueries(node.engine, node.feed)
    number = queries.ask([node.post("x", "a").digest if is_posted else bytes(32)], 10)
    mesh.run(0.1)
    for peer in peers[2 - crashes :]:
        mesh.crash(peer)
    mesh.run(0.1)
    named = sorted((name, relay) for name, relay, _ in queries.holders(number))
    assert named == [(peer.name, "") for peer in peers[:holders]]
