"""A crowd of requests is delayed, and neither cut nor refused, although its client repeats none."""

import os
import subprocess
from collections import Counter
from pathlib import Path

import pytest
import trio

from api.http.limits import MIB, HttpLimits
from tests.api import rawhttp
from tests.api.live import live
from tests.api.nodes import lone_node
from tests.api.rawhttp import GET, eventually, running
from tests.api.small_apps import PlainApp
from tests.foreign import need

POST = rawhttp.post(b"x", "/v1/records")


async def test_a_connection_that_was_never_used_yields(monkeypatch):
    """Go's pool opens spare connections, and its requests may wait on others behind them."""
    monkeypatch.setattr("api.http.connection_slots.IN_USE_S", 0)
    async with running(PlainApp(), HttpLimits(7, requests_max=1, head_timeout_s=3600)) as server:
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
