"""One address cannot take all places of the records that wait for other nodes."""

import trio

from tests.api.access.endpoints import ADMIN, private_node, request
from tests.api.rawhttp import eventually


async def test_the_owner_sets_an_alarm_while_a_client_waits_for_missing_nodes(monkeypatch):
    monkeypatch.setattr("node.replication.waiting.AWAITED_RECORDS_MAX", 4)
    monkeypatch.setattr("api.http.state.AWAITED_PER_ADDRESS_MAX", 3)
    answered = trio.Event()  # it stands for a slow peer
    monkeypatch.setattr("node.replication.waiting.Waiter.wait", lambda _: answered.wait())
    async with private_node() as endpoints:
        waits = request("POST /v1/records?wait=9&timeout=60s", await endpoints.token(post=("in/",)), b"x")
        for _ in range(3):
            await (await endpoints.server.client("127.0.0.2")).say(waits)
        await eventually(lambda: endpoints.node.waiters.waiting_records == 3, 10)
        assert (await (await endpoints.server.client("127.0.0.2")).ask(waits)).status == 503
        owner = await endpoints.server.client()
        await owner.say(request("PUT /v1/series/db?in=1h", ADMIN, b"late"))
        await eventually(lambda: endpoints.node.waiters.waiting_records == 4, 10)
        answered.set()
        assert (await owner.answer()).status == 201
