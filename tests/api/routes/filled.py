"""A node with many records, for tests of what a request costs."""

import re

from api.apps.ntfy.message_id import make_id
from tests.api.live import post
from validator import Record


class Filled:
    """A node with `count` older records: ten in `rare`, a third in `busy`, and some tombstones."""

    def __init__(self, running, count):
        self.running, node = running, running.node
        self.node = node
        now, records = node.wall_ms(), []
        for n in range(count):
            stamp = now - 7_200_000 + n * 3_600_000 // count
            topic = "rare" if n % (count // 10) == 0 else "busy" if n % 3 else f"t{n}"
            raw = "" if topic[0] == "t" and n % 2 else "x"
            records.append(Record.of(f"{topic}/{make_id(stamp, n)}", raw, "", stamp))
        node._store.add_many(records, now)
        post(node, "x", "busy/new")
        self.rare = [record.id[5:] for record in records if record.id.startswith("rare/")]
        self.busy = [record.id[5:] for record in records if record.id.startswith("busy/")]
        self.visited, candidates = 0, node.reader.candidates

        def counting(*args, **kwargs):
            found = candidates(*args, **kwargs)
            self.visited += len(found)
            return found

        node.reader.candidates = counting

    async def get(self, target, *headers):
        self.visited = 0
        client = await self.running.get(target, *headers)
        head = (await client.until(b"\r\n\r\n")).lower()
        assert head.startswith(b"http/1.1 200 "), target
        if length := re.search(rb"content-length: (\d+)", head):
            return (await client.take(int(length[1]))).decode()
        body = b""
        while size := int(await client.until(b"\r\n"), 16):
            body += (await client.take(size + 2))[:size]
        return body.decode()
