"""Nodes in the test process whose clocks a test can set."""

import secrets
import time
from contextlib import asynccontextmanager

import trio

from cluster.keys.cluster_key import ClusterKey
from cluster.protocol.engine_io import Now
from node.node import Node
from node.settings.config import load
from node.settings.sources import gather

HOUR_MS = 3_600_000
YEARS_MS = 3 * 365 * 24 * HOUR_MS


class Clock:
    def __init__(self, offset_ms):
        self.offset_ms = offset_ms
        self._zero_ms = time.time_ns() // 1_000_000 - round(trio.current_time() * 1000)

    def __call__(self):
        now_s = trio.current_time()
        return Now(now_s, self._zero_ms + round(now_s * 1000) + self.offset_ms)


@asynccontextmanager
async def nodes(tmp_path):
    """Yield a function that starts a node of one cluster. Set `node.clock.offset_ms` to set its clock."""
    (none := tmp_path / "none.toml").touch()
    common, started = {"multicast": "off", "ttl": "1h", "cluster": secrets.token_hex(4)}, []

    async def start(offset_ms=0, join=None, key=None, store=None, **settings):
        settings = common | {"peer": "127.0.0.1:0"} | settings
        if join is not None:
            settings["join"] = getattr(join, "peer_address", join)
        clock = Clock(offset_ms)
        node = Node(load(gather({name: [value] for name, value in settings.items()}, {}, none)), clock, store)
        node.clock = clock
        node.cluster.use_keys([key] if key else [])
        await nursery.start(node.run)
        started.append(node)
        return node

    async with trio.open_nursery() as nursery:
        yield start
        for node in started:
            node.close()


async def until(condition):
    with trio.fail_after(30):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.01)


def accepts(node):
    verdict = node.submit(None, "x", None).verdict
    assert verdict is None or verdict.code == "wrong-clock"
    return verdict is None


def new_key():
    return ClusterKey(secrets.token_bytes(32))
