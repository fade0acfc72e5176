"""The log names each client that a full store refuses, on every port."""

import json

import pytest
from structlog.testing import capture_logs

from api.access.grant import Grant
from api.access.rules import FULL_LINES_MAX, Access
from cluster.pacing import LOG_EVERY_S
from tests.api.access.endpoints import ADMIN, bearer, command, private_node
from tests.api.apps.files.batches import entry

POST = json.dumps({"raw": "x"}).encode()

REQUESTS = {
    "single": ("POST /v1/records", POST, "Content-Type: application/json"),
    "waiting": ("POST /v1/records?wait=1", POST, "Content-Type: application/json"),
    "batch": ("POST /v1/records", POST, "Content-Type: application/x-ndjson"),
    "value": ("PUT /v1/series/value", b"1"),
    "scheduled": ("PUT /v1/series/plan?in=1h", b"1"),
    "ntfy": ("POST /topic", b"x"),
    "file": ("PUT /v1/files/f", b"x"),
    "files": ("POST /v1/file-batches", entry("g", b"x")),
}


def named(lines):
    refusals = [line for line in lines if line["event"] == "the full store refused a client"]
    return [(line["address"], line["token"]) for line in refusals]


@pytest.mark.heavy
async def test_each_client_is_named_once_with_its_token():
    async with private_node(records_max="100") as it:
        tokens = {name: await it.token(name, post=("",)) for name in (*REQUESTS, "websocket", "redis")}
        await it.ask("POST /v1/records", ADMIN, b"\n".join([POST] * 100), REQUESTS["batch"][2])
        with capture_logs() as lines:
            for _ in range(2):
                for name, (line, *rest) in REQUESTS.items():
                    await it.ask(line, tokens[name], *rest)
                socket = await it.websocket("/v1/ws", *bearer(tokens["websocket"]))
                assert (await socket.ask(op="post", raw="x"))["status"] == 507
                async with it.redis(tokens["redis"]) as redis:
                    assert "store-full" in await command(redis, "PUBLISH", "topic", "x")
    assert named(lines) == [("127.0.0.1", name) for name in tokens]
    assert not any(token in str(lines) for token in tokens.values())


def test_a_crowd_of_clients_cannot_fill_the_log():
    access, addresses = Access(), [f"192.0.2.{n}" for n in range(2 * FULL_LINES_MAX)]
    with capture_logs() as lines:
        for now_s in (0, LOG_EVERY_S - 1, LOG_EVERY_S):
            for address in addresses:
                access.note_store_full(address, Grant(), now_s)
    assert named(lines) == 2 * [(address, None) for address in addresses[:FULL_LINES_MAX]]
