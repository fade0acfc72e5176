"""What a refused link means for confirmations, and how long it is remembered."""

import pytest

from api.errors import Problem
from api.routes.status import _forget
from cluster.engine import readiness
from cluster.keys.cluster_key import ClusterKey
from cluster.links import connector
from cluster.tables import service
from cluster.tokens.entry import Entry, key_of
from tests.cluster.peer import config, running, until

OURS, THEIRS = (("key", ClusterKey(letter * 32).line) for letter in (b"a", b"b"))
TOKEN = Entry(key_of("secret"), "phone", read=("",))


@pytest.fixture(autouse=True)
def _wait_briefly(monkeypatch):
    monkeypatch.setattr(readiness, "ALONE_GRACE_S", 0.05)
    monkeypatch.setattr(service, "READY_S", 0.2)


def is_refused(node):
    return any(peer.code for peer in node.cluster.peers(with_lapsed=True))


async def test_another_key_counts_only_for_the_node_that_seeks_the_link():
    async with running(config(OURS)) as node, running(config(THEIRS, ("join", node.peer_address))) as caller:
        await until(lambda: node.cluster.ready and is_refused(node) and is_refused(caller), "both refuse")
        done = await node.tokens.add(TOKEN)
        assert (done.unconfirmed, done.unknown_callers) == ((), ("127.0.0.1",))
        assert caller.cluster.status().unknown_callers == []


async def test_another_refusal_counts_while_it_lasts():
    async with running(config(OURS)) as node:
        async with running(config(OURS, ("ttl", "7m"), ("join", node.peer_address))) as caller:
            await until(lambda: node.cluster.ready and is_refused(node), "the refusal")
        assert (await node.tokens.add(TOKEN)).unconfirmed == (caller.peer_address,)


async def test_a_lapsed_refusal_is_not_shown_but_can_be_forgotten(monkeypatch):
    monkeypatch.setattr(connector, "REFUSAL_S", 0)
    async with running(config(OURS)) as node, running(config(THEIRS, ("join", node.peer_address))):
        await until(lambda: is_refused(node), "the refusal")
        assert node.cluster.status().peers == []
        assert [peer.code for peer in _forget(node, "127.0.0.1", has_old_disk=False)] == ["key"]
        with pytest.raises(Problem, match="knows no node"):
            _forget(node, "127.0.0.1", has_old_disk=False)
