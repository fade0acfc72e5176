"""A release without named tokens shares a cluster with one that has them."""

import pytest
import trio

from cluster.keys.cluster_key import ClusterKey
from cluster.tokens.entry import Entry, key_of
from tests.cluster.peer import config, running, until
from tests.processes import cluster
from tests.releases.wheels import unpack


@pytest.fixture(params=["0.2.0.dev0", "0.1.0"])
def old_code(request, tmp_path):
    """Unpack outside trio, whose exception group would turn a skip into a failure."""
    return unpack(tmp_path, request.param)


@pytest.mark.heavy
async def test_an_older_node_links_and_is_named_as_unable(old_code, tmp_path):
    key_file = tmp_path / "cluster.key"
    key_file.touch(0o600)
    key_file.write_text(ClusterKey(b"k" * 32).line)
    with cluster("--key-file", str(key_file)) as c:
        c.code = old_code
        old = c.add("--name", "attic", multicast=False).wait_ready()
        flags = ("cluster", c.name), ("key_file", str(key_file)), ("join", old.get("/v1/node")["peer"])
        async with running(config(*flags)) as node:
            await until(lambda: node.tokens.is_ready, "the node is ready")
            told = await node.tokens.add(Entry(key_of("oncall"), "oncall"))
            assert (told.confirmed, told.unconfirmed, told.unable) == (("tested",), (), ("attic",))
            # The next `Hello` carries the hashes of the table.
            (link,) = node.cluster.links.values()
            link.close("test", "link again")
            await until(lambda: node.cluster.links.get(link.peer, link) is not link, "a new link")
            await trio.to_thread.run_sync(old.post, "hello", "from-the-attic")
            await until(lambda: node.get("from-the-attic") is not None, "the record has come")
            assert [view.access for view in node.cluster.status().peers] == [None]
