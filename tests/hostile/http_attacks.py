"""Clients for attacks over HTTP: clients that are slow or do not read. Also an honest client, to check that
it is still served."""

import json
import os
import statistics
import time
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from pathlib import Path

import trio

from tests.api.nodes import rss_mb
from tests.api.rawhttp import RawClient
from tests.hostile.http_storm import BASIC, RECORDS
from tests.processes import NodeProcess

LONG = os.environ.get("DAYFLY_TEST_LONG", "") not in ("", "0")
"""Whether to run the long form of the tests. The short form only shows that the protection works."""

PER_ADDRESS = 60
"""Number of connections of an attack from one address. A node accepts 64 from one address, so this needs
several addresses and gets more connections in total."""


SLOW_PER_S = 200
"""Number of new connections per second in an attack. The tool slowhttptest uses the same rate."""

REFUSED_WITHIN_S = 0.5
"""If a connection ends within this time, the node has refused it. All time limits of a node are longer."""


def open_files(node: NodeProcess) -> int:
    """Count a node's file descriptors."""
    return len(os.listdir(f"/proc/{node.pid}/fd"))


def address(number: int) -> str:
    """Return the source address for a connection of an attack. Each address 127.0.1.x is used for
    `PER_ADDRESS` connections."""
    return f"127.0.1.{number // PER_ADDRESS + 1}"


def honest_address(number: int) -> str:
    """Return the source address for an honest post. No attack uses it.

    The posts do not wait for each other. From one address, they would exceed its limit of connections
    whenever a busy machine keeps the node a few seconds behind.
    """
    return f"127.0.9.{number % 250 + 1}"


@dataclass
class Held:
    """Process, open files and memory of a node, to compare them before and after an attack."""

    pid: int
    files: int
    rss_mb: float

    @classmethod
    def by(cls, node: NodeProcess) -> Held:
        """Return the present values of a node."""
        return cls(node.pid, open_files(node), rss_mb(node))


@dataclass
class Honest:
    """The posts of an honest client, and their answers.

    Attributes:
        statuses: the HTTP status of each post. waits_s: for each post, the time from its planned start to the
            answer.
    """

    statuses: list[int | str] = field(default_factory=list[int | str])
    waits_s: list[float] = field(default_factory=list[float])

    def assert_served(self) -> None:
        """Check that every post was stored."""
        failed = [status for status in self.statuses if status != 201]
        assert not failed, failed

    @property
    def p99_ms(self) -> float:
        """Return the 99th percentile of the waiting times."""
        return statistics.quantiles(self.waits_s, n=100)[-1] * 1000

    async def post(self, port: int, number: int) -> None:
        """Post one record over a new connection."""
        began = time.monotonic()
        body = json.dumps({"raw": f"honest {number}"}).encode()
        head = RECORDS + BASIC + b"Content-Type: application/json\r\nConnection: close\r\n"
        try:
            client = await RawClient.connect(port, honest_address(number))
            try:
                answer = await client.ask(head + b"Content-Length: %d\r\n\r\n" % len(body) + body)
                self.statuses.append(answer.status)
            finally:
                await trio.aclose_forcefully(client.stream)
        except (OSError, trio.BrokenResourceError, trio.TooSlowError, AssertionError) as error:
            self.statuses.append(repr(error))
        self.waits_s.append(time.monotonic() - began)


@asynccontextmanager
async def honest_posts(port: int, per_s: float) -> AsyncGenerator[Honest]:
    """Post `per_s` records a second until the `with` block ends. Each post begins on time, even if the one
    before has no answer yet."""
    made = Honest()

    async def keep_posting() -> None:
        for number in range(1_000_000):
            posts.start_soon(made.post, port, number)
            await trio.sleep(1 / per_s)

    async with trio.open_nursery() as posts, trio.open_nursery() as clock:
        clock.start_soon(keep_posting)
        yield made
        clock.cancel_scope.cancel()


# --- slow clients ---------------------------------------------------------------------------------------


@dataclass
class Slow:
    """The connections of one attack.

    Attributes:
        made: number of opened connections. refused: number of connections that the node closed at once.
    """

    made: int = 0
    refused: int = 0

    async def run(self, way: str, port: int, number: int) -> None:
        """Attack with one kind of slowness until the node closes the connection."""
        client = await RawClient.connect(port, address(number), 4096 if way == "read" else None)
        self.made += 1
        began = time.monotonic()
        try:
            with suppress(trio.BrokenResourceError):
                await _WAYS[way](client)
            self.refused += time.monotonic() - began < REFUSED_WITHIN_S
        finally:
            with trio.CancelScope(shield=True):
                await trio.aclose_forcefully(client.stream)


async def _slow_head(client: RawClient) -> None:
    await client.stream.send_all(b"GET /v1/node HTTP/1.1\r\nHost: 127.0.0.1\r\n")
    await _drip(client, b"X-a: b\r\n")


async def _slow_body(client: RawClient) -> None:
    await client.stream.send_all(RECORDS + b"Content-Length: 8192\r\n\r\n")
    await _drip(client, b"a")


async def _slow_read(client: RawClient) -> None:
    """Request large answers again and again, and read only a few bytes of them from time to time."""
    ask = b"GET /listAllRecentData HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
    await client.stream.send_all(ask * 20)
    while await client.stream.receive_some(32):  # noqa: ASYNC110 - slowness is what it is for
        await trio.sleep(1)


async def _drip(client: RawClient, piece: bytes) -> None:
    """Send one piece of data per second until the node closes the connection."""

    async def read() -> None:
        with suppress(trio.BrokenResourceError):
            while await client.stream.receive_some():
                pass
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        with suppress(trio.BrokenResourceError):
            while True:
                await trio.sleep(1)
                await client.stream.send_all(piece)


_WAYS = {"head": _slow_head, "body": _slow_body, "read": _slow_read}


@asynccontextmanager
async def spread(port: int) -> AsyncGenerator[int]:
    """Forward connections to a port, from several source addresses. Return the port to which an attack tool
    must connect.

    Some attack tools use only one source address. The node would accept 64 connections from it and refuse all
    others. The forwarder buffers very little, so that a slow reader stays slow for the node.
    """
    numbers = count()

    async def pump(source: trio.SocketStream, sink: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            async for data in source:
                await sink.send_all(data)
            await sink.send_eof()

    async def pass_on(came: trio.SocketStream) -> None:
        came.setsockopt(trio.socket.SOL_SOCKET, trio.socket.SO_SNDBUF, 4096)
        onward = (await RawClient.connect(port, address(next(numbers)), 4096)).stream
        async with came, onward, trio.open_nursery() as pumps:
            pumps.start_soon(pump, came, onward)
            pumps.start_soon(pump, onward, came)

    async with trio.open_nursery() as nursery:
        listeners = await nursery.start(partial(trio.serve_tcp, pass_on, 0, host="127.0.0.1"))
        yield listeners[0].socket.getsockname()[1]
        nursery.cancel_scope.cancel()


def log_lines(log: Path) -> int:
    """Return the number of lines in a node's log."""
    return log.read_text().count("\n")
