"""At a limit where nothing can be parked, a new connection displaces the one that has been idle longest."""

import pytest
import structlog
import trio
from trio.testing import wait_all_tasks_blocked

from api.http.limits import HttpLimits
from tests.api.live import live
from tests.api.rawhttp import GET, HANDSHAKE, eventually, running
from tests.api.small_apps import PlainApp


@pytest.mark.parametrize("limit", ["connections_max", "connections_per_address_max", "requests_max"])
@pytest.mark.also_https
async def test_the_longest_idle_connection_is_closed(limit, monkeypatch):
    if limit == "requests_max":  # Here the new connection can wait, so a used one does not yield at once.
        monkeypatch.setattr("api.http.connection_slots.IN_USE_S", 0)
    async with running(PlainApp(), HttpLimits(**{"connections_max": 12, limit: 3})) as server:
        begun, recent, longest = [await server.client() for _ in range(3)]
        for client in (begun, recent, longest, recent):
            await client.ask(GET)
        await begun.say(GET[:5])
        assert (await (await server.client()).ask(GET)).status == 200
        assert await longest.rest() == b""
        assert (await recent.ask(GET)).status == (await begun.ask(GET[5:])).status == 200
        counts = server.statistics
        assert (counts.connections_open, counts.connections_refused, counts.connections_cut) == (3, 0, 0)


@pytest.mark.also_https
async def test_an_address_at_its_limit_closes_only_its_own():
    async with running(PlainApp(), HttpLimits(connections_per_address_max=1)) as server:
        other, own = await server.client("127.0.0.2"), await server.client()
        await other.ask(GET)
        await own.ask(GET)
        assert await server.answers()
        assert (await own.rest(), (await other.ask(GET)).status) == (b"", 200)


async def test_a_waiting_connection_gets_the_place_of_one_that_becomes_idle(monkeypatch):
    monkeypatch.setattr("api.http.connection_slots.SLOT_RETRY_S", 3600)
    monkeypatch.setattr("api.http.connection_slots.PATIENCE_S", 0)
    monkeypatch.setattr("api.http.connection_slots.IN_USE_S", 0)
    async with running(PlainApp(), HttpLimits(requests_max=1, head_timeout_s=3600)) as server:
        busy = await server.client()
        await busy.ask(GET + GET[:5])
        waiting = await server.client()
        await waiting.say(GET)
        assert (await busy.ask(GET[5:])).status == (await waiting.answer()).status == 200


async def test_a_crowd_waits_until_used_connections_yield(virtual_clock):
    async with running(PlainApp(), HttpLimits(requests_max=3)) as server:
        crowd = [await server.client(f"127.0.1.{number}") for number in range(1, 6)]
        for client in crowd:
            await client.say(GET)
        assert [(await client.answer()).status for client in crowd] == [200] * 5


async def test_a_node_that_stays_full_refuses_and_logs_it_once(virtual_clock):
    async with running(PlainApp(), HttpLimits(requests_max=1, head_timeout_s=2)) as server:
        assert (await (await server.client()).ask(HANDSHAKE)).status == 101
        start_s = trio.current_time()
        with structlog.testing.capture_logs() as logs:
            for client in [await server.client() for _ in range(3)]:
                assert await client.rest() == b""
        assert trio.current_time() - start_s >= 2
        assert server.statistics.connections_refused == 3
        assert [(line["log_level"], line["limit"]) for line in logs] == [("warning", "1 requests at once")]


async def test_a_connection_that_does_not_yield_has_only_the_time_for_a_head(virtual_clock):
    """Anybody may ask for the administrator's proof, after which a connection keeps its place."""
    async with live() as it:
        client = await it.get("/v1/admin/proof")
        await client.answer()
        await wait_all_tasks_blocked()
        virtual_clock.jump(HttpLimits().head_timeout_s)
        await eventually(lambda: it.server.statistics.connections_open == 0, within_s=5)
