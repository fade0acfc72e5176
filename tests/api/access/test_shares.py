"""While one address holds all that it can get of a pool, the node serves the owner at another."""

import json
import threading
from functools import partial

import pytest
import trio

from api import HttpLimits
from api.apps.redis.resp import array
from api.feeds import hub
from api.login import passwords
from tests.api.access import endpoints as endpoints_module
from tests.api.access.endpoints import ADMIN, ALL, PATCH, TUS, command, private_node, request
from tests.api.live import live
from tests.api.rawhttp import RawClient, eventually

GREEDY = "127.0.0.2"
JSON = "Content-Type: application/json"
LOGIN = json.dumps({"user_name": "ann", "pwd": "secret"}).encode()
BEGIN = ("POST /v1/uploads", b"x", *PATCH, "Upload-Length: 2")


async def send(endpoints, token, line, body=b"", *headers, length=None):
    client = await endpoints.server.client(GREEDY)
    await client.say(request(line, token, body, *headers, length=length))
    return client


async def begin(endpoints, token, line=BEGIN[0], body=BEGIN[1]):
    client = await send(endpoints, token, line, body, *BEGIN[2:])
    async with client.stream:
        return await client.answer()


async def owner_is_served(endpoints):
    assert (await endpoints.ask("POST /alerts", ADMIN, b"fire")).status == 200
    assert (await endpoints.ask(BEGIN[0], ADMIN, b"xy", *BEGIN[2:])).status == 201
    assert (await endpoints.ask("GET /alerts/json", ADMIN, head_only=True)).status == 200
    async with endpoints.redis(ADMIN) as redis:
        assert await command(redis, "PSUBSCRIBE", "own*") == "*3"


@pytest.fixture
def few_uploads(monkeypatch):
    monkeypatch.setattr("node.apps.files.uploads.RESUMABLE_MAX", 4)
    monkeypatch.setattr("api.apps.files.tus.RESUMABLE_MAX", 4, raising=False)


@pytest.mark.heavy
async def test_unfinished_uploads(few_uploads):
    async with private_node() as endpoints:
        token = await endpoints.token(post=("in/",))
        assert [(await begin(endpoints, token, body=b"")).status for _ in range(5)] == [201] * 5
        statuses = [(await begin(endpoints, token)).status for _ in range(5)]
        await owner_is_served(endpoints)
        assert statuses == [201] * 3 + [503] * 2


@pytest.mark.heavy
@pytest.mark.parametrize("anonymous", [False, True])
async def test_revoking_deletes_the_unfinished_uploads_of_that_token(anonymous):
    async with private_node() as endpoints:
        other = await endpoints.token("other", post=("out/",))
        token = await endpoints.token(post=("in/",), anonymous=anonymous)
        token, uploads = "" if anonymous else token, endpoints.node.uploads.resumable
        kept, _, busy = [(await begin(endpoints, each)).headers["location"] for each in (other, token, token)]
        paths = [upload.path for upload in uploads.values()]
        await send(endpoints, token, f"PATCH {busy}", b"", *PATCH, "Upload-Offset: 1", length=1)
        await eventually(lambda: any(upload.is_open for upload in uploads.values()))
        await endpoints.json("DELETE /v1/admin/tokens/limited", ADMIN)
        await eventually(lambda: [path.exists() for path in paths] == [True, False, False], 10)
        assert (await endpoints.ask(f"HEAD {kept}", other, b"", *TUS)).headers["upload-offset"] == "1"


async def test_topics_of_subscriptions(monkeypatch):
    monkeypatch.setattr(hub, "PREFIXES_MAX", 40)
    async with private_node() as endpoints:
        token, line = await endpoints.token(read=ALL), f"GET /{','.join('abcdefghij')}/json"
        statuses = [(await (await send(endpoints, token, line)).answer(True)).status for _ in range(5)]
        await owner_is_served(endpoints)
        assert statuses == [200] * 3 + [503] * 2


async def test_bodies(monkeypatch):
    limits = partial(HttpLimits, body_bytes_max=50_001, bodies_bytes_max=200_000, body_timeout_s=600)
    monkeypatch.setattr(endpoints_module, "HttpLimits", limits)
    async with private_node() as endpoints:
        token = await endpoints.token(post=("in/",))
        almost = partial(send, endpoints, token, "POST /v1/records", bytes(50_000), length=50_001)
        for _ in range(3):
            await almost()
        await eventually(lambda: endpoints.server.statistics.body_bytes == 150_000, 10)
        refused = await (await almost()).answer()
        assert refused.status == 503
        assert b"one address" in refused.body
        await owner_is_served(endpoints)


@pytest.mark.heavy
async def test_redis_patterns():
    async def subscribe(first):
        client = await RawClient.connect(endpoints.redis_port, GREEDY)
        clients.append(client)
        await command(client, "AUTH", token)
        return await command(client, "PSUBSCRIBE", *(f"{n}*" for n in range(first, first + 32)))

    async with private_node() as endpoints:
        token, clients = await endpoints.token(read=ALL), []
        answers = [(await subscribe(32 * n))[:9] for n in range(8)]
        await owner_is_served(endpoints)
        assert answers == ["*3"] * 6 + ["-ERR busy"] * 2
        assert await subscribe(32) == "*3"  # clients behind one proxy may have the same patterns
        await clients[0].say(array(["PUNSUBSCRIBE"]) + array(["PING"]))
        await clients[0].until(b"PONG")
        assert await subscribe(1000) == "*3"
        for client in clients:
            await client.stream.aclose()


@pytest.mark.heavy
async def test_logins(monkeypatch):
    async def log_in(client):
        statuses.append((await client.answer()).status)

    gate, statuses = threading.Event(), []
    async with private_node() as endpoints, trio.open_nursery() as nursery:
        await endpoints.json("POST /user", ADMIN, LOGIN, JSON)
        monkeypatch.setattr(passwords, "_find", lambda accounts, _: gate.wait(60) and accounts[0])
        try:
            for _ in range(20):
                nursery.start_soon(log_in, await send(endpoints, "", "POST /user/ann", LOGIN, JSON))
            await eventually(lambda: len(statuses) == 8, 10)
            owner = await endpoints.server.client()
            await owner.say(request("POST /user/ann", "", LOGIN, JSON))
            assert (await endpoints.ask("POST /alerts", ADMIN, b"fire")).status == 200
        finally:
            gate.set()
        assert (await owner.answer()).status == 200
    assert statuses == [503] * 8 + [200] * 12


async def test_half_sent_websocket_messages():
    async with live(HttpLimits(websocket_bytes_max=40_000, websocket_message_bytes_max=20_000)) as it:
        half_and_ping = (
            b"\x01\xfe" + (12_000).to_bytes(2, "big") + bytes(4) + b" " * 12_000 + b"\x89\x80\0\0\0\0"
        )
        opcodes = []
        for source in (GREEDY, GREEDY, GREEDY, None):
            client = (await it.websocket("/v1/ws", source=source)).client
            await client.say(half_and_ping)
            opcodes.append((await client.take(1))[0] & 15)
        assert opcodes == [10, 10, 8, 10]  # 10 is a pong, and 8 closes
