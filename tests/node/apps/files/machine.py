"""A machine that keeps files across restarts of its node."""

import time
from contextlib import asynccontextmanager, closing

import trio

from cluster.protocol.engine_io import Now
from node.apps.files.reading import read_pieces
from node.apps.files.uploads import PostedFile
from node.data.open_journal import open_journal
from node.node import Node
from tests.cluster.peer import config, until
from tests.files import MIB, folders, noise

DATA = {"a": b"a" * 1000, "b": b"b" * 1000, "c": b"c" * 1000, "d": noise(MIB + 1)}


class Machine:
    """A data directory, and clocks that the test moves."""

    def __init__(self, path, clock):
        self.path, self.clock, self.error_ms = path, clock, 0
        self._began_ms = time.time_ns() // 1_000_000

    def now(self):
        now_s = self.clock.current_time()
        return Now(now_s, self._began_ms + round(now_s * 1000) + self.error_ms)

    async def wait(self, seconds):
        for _ in range(seconds // 20):
            self.clock.jump(20)
            await trio.sleep(0.003)

    @asynccontextmanager
    async def node(self, **settings):
        given = config(("data_dir", str(self.path)), ("encoders", "0"), *settings.items())
        with closing(await open_journal(given, self.path, self.now().wall_ms)) as store:
            node = Node(given, self.now, store)
            async with trio.open_nursery() as nursery:
                await nursery.start(node.run)
                await node.uploads.opened.wait()
                yield node
                await trio.sleep(0.05)  # for deletions that were queued
                node.close()

    async def fill(self):
        async with self.node() as node:
            for id, data in DATA.items():
                await upload(node, id, data)

    async def check_whole(self):
        self.error_ms = 0
        async with self.node() as node:
            assert {id: await read(node, id) for id in DATA} == DATA
            assert node.files.view().bytes == sum(map(len, DATA.values()))

    async def until_empty(self, node):
        await until(lambda: not folders(self.path), "the bytes are deleted", 30)
        assert node.files.view().bytes == 0


async def upload(node, id, data, submit=None, **details):
    with await node.uploads.begin(PostedFile("name", "text/plain", id, **details), len(data)) as begun:
        await begun.write(data)
        return (await begun.publish(submit)).record


async def read(node, id):
    file = node.files.get(id)
    return b"".join([piece async for piece in read_pieces(node.files, file, 0, file.manifest.size)])
