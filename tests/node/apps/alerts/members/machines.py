"""Start nodes and list the machines that they remember."""

import contextlib

import pytest
import trio

from cluster.engine import readiness
from cluster.keys.cluster_key import ClusterKey
from cluster.protocol.engine_io import Now
from node.node import Node, system_clock
from storage import open_store
from storage.data_dir import replace_file
from tests.cluster.peer import config, until

OLD, NEW = ClusterKey(b"o" * 32), ClusterKey(b"n" * 32)


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.setattr(readiness, "ALONE_GRACE_S", 0.05)
    monkeypatch.setattr("cluster.tables.service.LAST_SAVE_S", 60.0)  # for a busy disk

    @contextlib.asynccontextmanager
    async def start(name, *joined, days=0):
        def clock():
            now = system_clock()
            return Now(now.s, now.wall_ms + days * 86_400_000)

        if not (key := tmp_path / f"{name}.key").exists():
            replace_file(key, OLD.line.encode())
        flags = [("name", name), ("key_file", str(key)), ("data_dir", str(tmp_path / name))]
        settings = config(("http", "127.0.0.1:0"), *flags, *(("join", node.peer_address) for node in joined))
        with contextlib.closing(open_store(settings.ttl_ms, None, settings.data_dir)) as store:
            node = Node(settings, clock, store)
            async with trio.open_nursery() as nursery:
                await nursery.start(node.run)
                await until(lambda: node.tokens.is_ready, f"{name} is ready")
                yield node
                node.close()

    return start


def listed(node):
    return sorted(peer.name or peer.address for peer in node.cluster.status().peers)
