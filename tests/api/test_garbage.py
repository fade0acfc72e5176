"""A closed connection leaves no reference cycle.

A connection that has lasted is in the collector's oldest generation, which a node rarely visits. So a cycle
would keep its buffers and its TLS state for hours.
"""

import gc
import socket
import ssl
from collections import Counter
from functools import partial
from types import CellType, FunctionType

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from api import HttpLimits
from api.apps.redis.server import serve_redis
from api.http.state import ServerState
from cluster.service import ClusterService
from node.core import Core
from tests.api.live import handshake, live, post
from tests.api.rawhttp import eventually, frame
from tests.certificates import make_certificate

# Werkzeug's router makes a recursive closure for each request. It holds nothing of the connection, and is
# garbage while it is still in the youngest generation.
OF_ROUTER = CellType, FunctionType, set, tuple


@pytest.fixture(autouse=True)
def ready(monkeypatch):
    monkeypatch.setattr(ClusterService, "ready", True)
    monkeypatch.setattr(Core, "ready", True)


async def garbage_of(visit):
    """Return the types of the objects that only the collector can free after a visit."""
    await visit()  # The first one fills caches.
    gc.collect()
    gc.disable()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        await visit()
        await wait_all_tasks_blocked()
        gc.collect()
        return Counter(type(each).__name__ for each in gc.garbage if type(each) not in OF_ROUTER)
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.enable()


def request(line, body=b"", headers=""):
    async def send(it):
        client = await it.server.client()
        head = f"{line} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n{headers}\r\n"
        await client.ask(head.encode() + body)
        return client

    return send


def unfinished(data):
    async def send(it):
        client = await it.server.client()
        await client.say(data)
        return client

    return send


def stream(path):
    async def follow(it):
        client = await it.get(path)
        await eventually(it.feeds.statistics.open.total)
        post(it.node, "hello", f"a/{it.node.store_statistics().seq}")
        await client.until(b"hello")
        return client

    return follow


def websocket(path, last=b""):
    async def follow(it):
        opened = await it.websocket(path)
        if path == "/v1/ws":
            await opened.ask(op="subscribe", since="now")
        post(it.node, "hello", f"a/{it.node.store_statistics().seq}")
        await opened.client.until(b"hello")
        if last:
            await opened.client.say(last)
            await opened.client.rest()
        return opened.client

    return follow


def stalled(subscribe):
    async def follow(it):
        client = await subscribe(it)
        for _ in range(12):
            post(it.node, "x" * 1_000_000, f"a/{it.node.store_statistics().seq}")
        await wait_all_tasks_blocked(0.05)
        return client

    return follow


CLOSE = frame(b"\x03\xe8", 8)

CLIENTS = {
    "small post": request("POST /a", b"x"),
    "large post": request("POST /v1/records", b"x" * 100_000),
    "listing": request("GET /v1/records"),
    "missing record": request("GET /v1/records/none"),
    "unknown route": request("GET /v1/none"),
    "wrong method": request("DELETE /v1/node"),
    "bad post": request("POST /v1/records", b"{", "Content-Type: application/json\r\n"),
    "bad fast post": request("POST /postNewData", b"{", "Content-Type: application/json\r\n"),
    "bad since": request("GET /a/json?since=x"),
    "malformed": request("GET / /"),
    "silent": unfinished(b""),
    "half a head": unfinished(b"GET /v1"),
    "half a body": unfinished(
        b"POST /v1/records HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 99999\r\n\r\nx"
    ),
    "long poll": unfinished(b"GET /v1/records?since=now&wait=60s HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"),
    "refused WebSocket": unfinished(handshake("/a/ws?since=x")),
    "unknown WebSocket": unfinished(handshake("/v1/none")),
    "stream": stream("/v1/stream?checkpoint=new"),
    "ntfy stream": stream("/a/json"),
    "stalled stream": stalled(stream("/v1/stream")),
    **{path: websocket(path) for path in ("/v1/ws", "/a/ws", "/websocket")},
    **{f"{path} with close frame": websocket(path, CLOSE) for path in ("/v1/ws", "/a/ws", "/websocket")},
    "/v1/ws with a binary frame": websocket("/v1/ws", frame(b"x", 2)),
    "/websocket with bad text": websocket("/websocket", frame(b"\xff", 2)),
    "/a/ws with a bad frame": websocket("/a/ws", frame(b"x", 3)),
    "stalled /v1/ws": stalled(websocket("/v1/ws")),
    "stalled /websocket": stalled(websocket("/websocket")),
}


async def come_and_go(connect, statistics):
    """Let one client end its connection with FIN, and another with RST."""
    for resets in (False, True):
        client = await connect()
        await wait_all_tasks_blocked(0.01)  # The server reads what has arrived.
        await (client.reset() if resets else client.stream.aclose())
        await eventually(lambda: not statistics.connections_open)


@pytest.mark.heavy_after_first
@pytest.mark.also_https
@pytest.mark.parametrize("kinds", [["ntfy stream", "/a/ws", "unknown route"], CLIENTS], ids=["few", "all"])
async def test_an_http_client_leaves_no_garbage(kinds):
    async with live() as it:
        for kind in kinds:
            visit = partial(come_and_go, partial(CLIENTS[kind], it), it.server.statistics)
            assert await garbage_of(visit) == {}, kind


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("has_tls", [True, False])
async def test_a_redis_client_leaves_no_garbage(nursery, tmp_path, has_tls):
    certificate, key = make_certificate(tmp_path)
    ours, theirs = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context(cafile=certificate)
    ours.load_cert_chain(certificate, key)
    async with live() as it:
        state, tls = ServerState(HttpLimits()), (lambda: ours) if has_tls else None
        port = await nursery.start(serve_redis, it.feeds, state, "127.0.0.1:0", tls)

        def connect(command):
            client = socket.create_connection(("127.0.0.1", port))
            client = theirs.wrap_socket(client, server_hostname="127.0.0.1") if has_tls else client
            client.sendall(command + b"\r\n")
            assert client.recv(1)
            return client

        async def visit():
            for command in (b"PUBLISH a x", b"*x", b"SUBSCRIBE a"):
                with await trio.to_thread.run_sync(connect, command):
                    post(it.node, "unread", f"a/{it.node.store_statistics().seq}")
                    await wait_all_tasks_blocked()
                await eventually(lambda: not state.statistics.connections_open)

        assert await garbage_of(visit) == {}
