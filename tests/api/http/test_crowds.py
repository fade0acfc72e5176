"""A crowd of requests is delayed, and neither cut nor refused, although its client repeats none."""

import os
import subprocess
from collections import Counter
from ipaddress import ip_network
from pathlib import Path

import pytest
import trio

from api.access.rules import Access
from api.http.limits import MIB, HttpLimits
from api.http.state import ServerState
from api.http.waiting import TOTAL
from api.statistics import ServerStatistics
from tests.api import rawhttp
from tests.api.live import live
from tests.api.nodes import lone_node
from tests.api.rawhttp import GET, eventually, running
from tests.api.small_apps import PlainApp
from tests.foreign import need

POST = rawhttp.post(b"x", "/v1/records")

# An address may have 16 connections, and those above 14 end with their answer.
SMALL = HttpLimits(requests_max=32, connections_per_address_max=8)


def test_an_address_takes_spare_slots_on_both_ports_together_and_leaves_half():
    statistics = ServerStatistics()
    http, redis = ServerState(SMALL, statistics), ServerState(SMALL, statistics)
    assert sum(http.add_connection("192.0.2.1") for _ in range(32)) == 16
    assert sum(redis.add_connection("192.0.2.1") for _ in range(32)) == 8
    assert sum(http.add_connection("192.0.2.2") for _ in range(32)) == 8


def test_at_the_total_a_pool_waits_in_another_queue_than_a_single_post():
    state = ServerState(HttpLimits(requests_max=32))
    assert sum(state.add_connection("192.0.2.1") for _ in range(64)) == 32
    assert (state.full("192.0.2.1"), state.full("192.0.2.2")) == ("192.0.2.1", TOTAL)


def test_the_slots_of_subscribers_are_not_spare():
    limits = HttpLimits(64, connections_per_address_max=2, requests_max=64)
    state = ServerState(limits, ServerStatistics(connections_open=48, connections_subscribed=48))
    assert sum(state.add_connection("192.0.2.1") for _ in range(16)) == 8


@pytest.mark.parametrize("fast", [True, False])
@pytest.mark.parametrize(("addresses", "kept"), [(1, 14), (8, 28)])
async def test_near_a_limit_answers_announce_the_close_and_nobody_waits(monkeypatch, fast, addresses, kept):
    """These clients never close their end, and the node would drain each for longer than the next waits."""
    monkeypatch.setattr("api.http.state.IN_USE_S", 3600)
    limits = HttpLimits(requests_max=32, connections_per_address_max=8, linger_timeout_s=3600)
    async with live(limits, fast=fast) as it:
        clients, closes = [], []
        for number in range(40):
            clients.append(await it.server.client(f"127.0.1.{1 + number % addresses}"))
            answer = await clients[-1].ask(POST)
            assert answer.status == 201
            closes.append(answer.headers.get("connection") == "close")
        assert closes == [False] * kept + [True] * (40 - kept)
        assert {(await client.ask(POST)).status for client in clients[:kept]} == {201}


async def test_near_the_total_a_large_pool_yields_and_a_single_publisher_stays():
    async with running(PlainApp(), SMALL) as server:
        publisher, pool = await server.client("127.0.0.2"), [await server.client() for _ in range(8)]
        for client in (publisher, *pool):
            await client.ask(GET)
        for number in range(1, 22):
            await server.client(f"127.0.1.{number}")
        await eventually(lambda: server.statistics.connections_open == 30)
        assert "connection" not in (await publisher.ask(GET)).headers
        assert (await pool[0].ask(GET)).headers["connection"] == "close"


async def test_a_connection_in_use_does_not_yield_to_its_own_address_unannounced(monkeypatch):
    monkeypatch.setattr("api.http.state.IN_USE_S", 3600)
    async with running(PlainApp(), HttpLimits(requests_max=2, connections_per_address_max=1)) as server:
        used = await server.client()
        await used.ask(GET)
        waiting = await server.client()
        await waiting.say(GET)
        await (await server.client("127.0.0.2")).ask(GET)  # By now the node has accepted `waiting`.
        answer = await used.ask(GET)
        assert (answer.status, answer.headers["connection"]) == (200, "close")
        assert (await waiting.answer()).status == 200


async def test_a_client_that_never_closes_is_served_where_no_connection_can_wait(monkeypatch):
    monkeypatch.setattr("api.http.state.IN_USE_S", 3600)
    async with live(HttpLimits(connections_max=4, requests_max=4)) as it:
        bystander = await it.server.client("127.0.0.2")
        await bystander.ask(POST)
        assert [(await (await it.server.client()).ask(POST)).status for _ in range(10)] == [201] * 10
        assert (await bystander.ask(POST)).status == 201


async def test_a_connection_in_use_stays_if_its_place_would_not_admit_the_new_one(monkeypatch):
    monkeypatch.setattr("api.http.state.IN_USE_S", 3600)
    limits = HttpLimits(connections_max=6, requests_max=6, connections_per_address_max=1)
    async with running(PlainApp(), limits) as server:
        pool = [await server.client() for _ in range(3)]
        for client in pool:
            await client.ask(GET)
        for number in range(1, 4):
            await server.client(f"127.0.1.{number}")
        await eventually(lambda: server.statistics.connections_open == 6)
        await server.client()
        await eventually(lambda: server.statistics.connections_refused == 1)
        assert [(await client.ask(GET)).status for client in pool] == [200] * 3


async def test_a_proxy_keeps_its_connection_although_the_last_client_repeats_requests(monkeypatch):
    """The next request on that connection may be another client's post."""
    monkeypatch.setattr("api.http.state.IN_USE_S", 3600)
    access = Access(trusted_proxies=[ip_network("127.0.0.1")])
    async with running(PlainApp(), HttpLimits(connections_max=1), access) as server:
        proxy = await server.client()
        await proxy.ask(GET[:-2] + b"prefer: health\r\n\r\n")
        await server.client("127.0.0.2")
        await eventually(lambda: server.statistics.connections_refused == 1)
        assert (await proxy.ask(GET)).status == 200


async def test_a_connection_that_was_never_used_yields(monkeypatch):
    """Go's pool opens spare connections, and its requests may wait on others behind them."""
    monkeypatch.setattr("api.http.state.IN_USE_S", 0)
    async with running(PlainApp(), HttpLimits(requests_max=1, head_timeout_s=3600)) as server:
        spare = await server.client()
        await eventually(lambda: server.statistics.connections_open == 1)
        assert (await (await server.client()).ask(GET)).status == 200
        assert (await spare.rest(), server.statistics.connections_cut) == (b"", 0)


async def test_large_bodies_wait_instead_of_filling_the_memory_with_their_first_halves():
    request = rawhttp.post(b"x" * 200_000, "/v1/records")
    async with live(HttpLimits(body_bytes_max=200_000, bodies_bytes_max=1_600_000)) as it:
        statuses, rest_may_follow = Counter(), trio.Event()

        async def send(client):
            await client.say(request[:-1])
            await rest_may_follow.wait()
            statuses[(await client.ask(request[-1:])).status] += 1

        async with trio.open_nursery() as nursery:
            for _ in range(10):
                nursery.start_soon(send, await it.server.client())
            await eventually(lambda: it.server.statistics.body_bytes >= 2 * 199_999)
            assert (await (await it.server.client()).ask(POST)).status == 201
            rest_may_follow.set()
        assert statuses == {201: 10}


async def test_a_large_record_does_not_wait_behind_the_slow_batches_of_its_address():
    batch = rawhttp.post(b"\n" * 8 * MIB, "/v1/records", b"Content-Type: application/x-ndjson")
    async with live(HttpLimits(upload_wait_s=3600, body_timeout_s=3600)) as it:
        for _ in range(3):
            await (await it.server.client()).say(batch[:100_000])
        await eventually(lambda: it.server.statistics.body_bytes > 3 * 99_000)
        assert (await (await it.server.client()).ask(rawhttp.post(b"x" * MIB, "/v1/records"))).status == 201


@pytest.mark.heavy
async def test_more_broadcasts_than_slots_wait():
    form = b'--b\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\nx\r\n--b--\r\n'
    request = rawhttp.post(form, "/broadcast", b"Content-Type: multipart/form-data; boundary=b")
    with lone_node() as node:
        clients = [await rawhttp.RawClient.connect(node.port) for _ in range(40)]
        for client in clients:
            await client.say(request[:-20])
        node.post("By now the node has begun them all.")
        for client in clients:
            await client.say(request[-20:])
        assert [(await client.answer()).status for client in clients] == [200] * 40
        for client in clients:
            await client.stream.aclose()


@pytest.fixture(scope="module")
def go_pool(tmp_path_factory):
    need("go")
    program = tmp_path_factory.mktemp("go") / "pool"
    subprocess.run(["go", "build", "-o", program, Path(__file__).with_name("pool.go")], check=True)
    return program


@pytest.mark.heavy
@pytest.mark.also_https
def test_a_pool_of_go_workers_loses_no_post(go_pool):
    with lone_node() as node:
        trust = {"SSL_CERT_FILE": str(node.ca)} if node.ca else {}
        done = subprocess.run(
            [go_pool, node.url], env=os.environ | trust, capture_output=True, text=True, timeout=120
        )
        assert (done.returncode, done.stderr) == (0, "")
        assert node.records == 200 * 5
