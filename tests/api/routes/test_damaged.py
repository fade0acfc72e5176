"""A node that has dropped a damaged record does not answer as if it had never held it."""

from contextlib import closing

import trio

from dayfly.client import Client
from tests.api.live import live, post
from tests.contracts.stores import LIMITS, TTL_MS, EvictingStore


async def test_a_miss_and_a_list_come_with_a_warning(monkeypatch):
    monkeypatch.setattr("node.core.Core.ready", True)
    with closing(EvictingStore(TTL_MS, LIMITS)) as store:
        async with live(store=store) as it:
            store.expire(it.node.wall_ms(), 1)  # The store was opened at another time.
            post(it.node, "x" * 2_000, "lost")
            store._reading.lookup = lambda keys: (None for _ in keys)
            answer = await (await it.get("/v1/records/lost")).answer()
            assert (answer.status, answer.headers["dayfly-incomplete"]) == (404, "damaged")
            warnings = []
            with Client(f"http://127.0.0.1:{it.server.port}") as client:
                client.transport.warn = warnings.append
                assert await trio.to_thread.run_sync(lambda: list(client.list())) == []
            assert "has lost records to a damaged disk" in warnings[0]
