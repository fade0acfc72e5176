"""Run a node with its HTTP server inside the test process, and connect clients to its feeds."""

import json
import tempfile
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, cast

import trio
from hypercorn.typing import ASGIFramework

from api import FeedLimits, Feeds, HttpLimits, ServerStatistics, create_app, fast_routes, fast_topics
from api.access.rules import Access
from api.trouble import trouble_of
from node.admission import PostResult
from node.node import Node
from node.settings.config import AUTO_CONNECTIONS_MAX, AUTO_REQUESTS_MAX, load
from node.settings.sources import gather
from storage import Store
from tests.api.rawhttp import HANDSHAKE, RawClient, Running, frame, running
from validator import Record

AUTO_LIMITS = HttpLimits(AUTO_CONNECTIONS_MAX, requests_max=AUTO_REQUESTS_MAX)


def handshake(path: str, *headers: str) -> bytes:
    """Return a WebSocket handshake for this path."""
    lines = "".join(f"\r\n{header}" for header in headers)
    request = HANDSHAKE.replace(b" /ws ", f" {path} ".encode())
    return request.replace(b"\r\n\r\n", f"{lines}\r\n\r\n".encode())


def make_node(store: Store | None = None, **settings: str) -> Node:
    """Make a node that looks for no peers."""
    given = {"multicast": ["off"], "private": ["false"]} | {name: [value] for name, value in settings.items()}
    with tempfile.NamedTemporaryFile(suffix=".toml") as none:
        return Node(load(gather(given, {}, Path(none.name))), store=store)


def post(node: Node, raw: str, id: str | None = None) -> Record:
    """Post a record and check that it is stored."""
    submission = node.submit(id, raw, None)
    assert submission.result is PostResult.STORED
    assert submission.record is not None
    return submission.record


@dataclass
class WebSocket:
    """The client's side of a WebSocket."""

    client: RawClient

    async def message(self) -> tuple[int, bytes]:
        """Receive a frame and return its opcode and payload. Pings are answered and skipped."""
        while True:
            first, size = await self.client.take(2)
            assert first & 0x80
            if size >= 126:
                size = int.from_bytes(await self.client.take(2 if size == 126 else 8), "big")
            payload = bytes(await self.client.take(size))
            if first & 0x0F != 9:
                return first & 0x0F, payload
            await self.client.say(frame(payload, 10))

    async def text(self) -> str:
        """Receive a text message."""
        opcode, payload = await self.message()
        assert opcode == 1, payload
        return payload.decode()

    async def json(self) -> dict[str, Any]:
        """Receive a JSON object."""
        return cast("dict[str, Any]", json.loads(await self.text()))

    async def closed(self) -> tuple[int, str]:
        """Receive the close frame and return its code and reason."""
        opcode, payload = await self.message()
        assert opcode == 8, payload
        return int.from_bytes(payload[:2], "big"), payload[2:].decode()

    async def say(self, **asked: object) -> None:
        """Send a JSON object."""
        await self.client.say(frame(json.dumps(asked).encode()))

    async def ask(self, **asked: object) -> dict[str, Any]:
        """Send a JSON object and return the next one that arrives."""
        await self.say(**asked)
        return await self.json()


@dataclass
class Live:
    """A running node with its feeds and its HTTP server."""

    node: Node
    feeds: Feeds
    server: Running
    access: Access

    async def websocket(self, path: str, *headers: str, **how: Any) -> WebSocket:
        """Open a WebSocket."""
        client = await self.server.client(**how)
        await client.say(handshake(path, *headers))
        assert (await client.until(b"\r\n\r\n")).startswith(b"HTTP/1.1 101 ")
        return WebSocket(client)

    async def get(self, target: str, *headers: str, **how: Any) -> RawClient:
        """Send a GET request without reading the answer."""
        client = await self.server.client(**how)
        lines = "".join(f"{header}\r\n" for header in headers)
        await client.say(f"GET {target} HTTP/1.1\r\nHost: 127.0.0.1\r\n{lines}\r\n".encode())
        return client

    async def stream(self, query: str = "", *headers: str, **how: Any) -> Lines:
        """Follow `/v1/stream` as NDJSON. Returns when the stream has started."""
        client = await self.get(f"/v1/stream{query}", "Accept: application/x-ndjson", *headers, **how)
        assert (await client.until(b"\r\n\r\n")).startswith(b"HTTP/1.1 200 ")
        lines = Lines(client)
        assert (await lines.event())["event"] == "keepalive"
        return lines


@dataclass
class Lines:
    """A client that reads a stream of JSON lines."""

    client: RawClient
    text: bytes = b""

    async def event(self) -> dict[str, Any]:
        """Return the next event."""
        while b"\n" not in self.text:
            size = int(await self.client.until(b"\r\n"), 16)
            self.text += (await self.client.take(size + 2))[:size]
            assert size, "the stream has ended"
        line, _, self.text = self.text.partition(b"\n")
        return cast("dict[str, Any]", json.loads(line))

    async def events(self, count: int) -> list[dict[str, Any]]:
        """Return the next `count` events."""
        return [await self.event() for _ in range(count)]


@asynccontextmanager
async def live(
    limits: HttpLimits | None = None,
    feed_limits: FeedLimits | None = None,
    access: Access | None = None,
    fast: bool = True,
    store: Store | None = None,
    **settings: str,
) -> AsyncGenerator[Live]:
    """Run a node and the product's HTTP server until the block ends. `fast=False` turns the fast path off."""
    node = make_node(store, **settings)
    feeds = Feeds(node, feed_limits)
    limits, access = limits or HttpLimits(), access or Access()
    statistics = ServerStatistics()
    app = create_app(feeds, limits, statistics, access)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(feeds.run)
        async with running(
            cast("ASGIFramework", app),
            limits,
            access,
            fast_routes=fast_routes(node) if fast else None,
            fast_topics=fast_topics(app) if fast else None,
            statistics=statistics,
            trouble=partial(trouble_of, node),
        ) as server:
            yield Live(node, feeds, server, access)
            feeds.close()
        node.close()
