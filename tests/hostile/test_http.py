"""Test that clients over HTTP cannot harm a node. They send damaged requests, are slow, do not read, or use
all file descriptors.

The node is a separate process with its normal limits. During each attack an honest client must still be
served. With `DAYFLY_TEST_LONG=1` the tests use 20,000 requests and 500 slow connections. The short form uses
fewer and takes seconds.
"""

import re
import signal
import subprocess
import time
from collections.abc import Generator
from contextlib import suppress
from functools import partial

import pytest
import trio

from tests.api.nodes import lone_node
from tests.api.rawhttp import RawClient, eventually, post
from tests.foreign import need
from tests.hostile.http_attacks import (
    LONG,
    SLOW_PER_S,
    Held,
    Honest,
    Slow,
    address,
    honest_address,
    honest_posts,
    log_lines,
    open_files,
    spread,
)
from tests.hostile.http_storm import PROTECTED, RECORDS, storm
from tests.processes import NodeProcess, cluster, free_port, wait_until

INPUTS = 20_000 if LONG else 1_500
SLOW_CLIENTS = 500 if LONG else 150
SLOW_S = 90.0 if LONG else 2.0
FILES_BACK_S = 60.0

FEEDS_BACK_S = 90.0
"""Time until the node notices that a feed's client has left, if that client had sent extra data after its
request. The node notices it when it sends the second keep-alive, after 30 s."""

pytestmark = pytest.mark.heavy

CREDENTIALS = {"authorization": "Basic YTpi"}


@pytest.fixture
def node(request: pytest.FixtureRequest) -> Generator[NodeProcess]:
    """Start a node with normal limits and the given options, and post a megabyte of records."""
    with lone_node(*getattr(request, "param", ())) as node:
        node.post_batch(["x" * 1000] * 1000, "held-", **CREDENTIALS)
        yield node


def assert_unharmed(
    node: NodeProcess, before: Held, more_mb: float = 20, back_s: float = FILES_BACK_S
) -> None:
    """Check that the node is the same process, and that its open files and memory are as before."""
    wait_until(lambda: open_files(node) <= before.files + 5, "descriptors are back", back_s)
    after = Held.by(node)
    assert after.pid == before.pid
    assert node.process is not None
    assert node.process.poll() is None
    assert after.rss_mb <= before.rss_mb + more_mb
    assert clients_of(node)["connections_failed"] == 0


@pytest.mark.parametrize("node", [PROTECTED], indirect=True, ids=["protected"])
async def test_mutated_requests_end_nothing_keep_nothing_and_delay_nobody(node: NodeProcess) -> None:
    """After the attack the node is the same process, with at most 5 more open files and 20 MB more memory.
    All honest posts meanwhile succeed.

    The node requires credentials. About half of the damaged requests contain some, valid or damaged.
    """
    await storm(node.port, 5, max(200, INPUTS // 4))  # the first requests of each kind need extra memory
    before = Held.by(node)
    async with honest_posts(node.port, 20) as honest:
        await storm(node.port, 7, INPUTS)
    assert_unharmed(node, before, back_s=FEEDS_BACK_S)
    honest.assert_served()
    assert "Traceback" not in node.log.read_text()
    refused, taken = clients_of(node)["requests_unauthorized"], node.records - len(honest.statuses) - 1000
    assert min(refused, taken) > INPUTS // 50, "too few requests got past the HTTP parser"
    print(f"\n{refused} of them turned away for their credentials, {taken} records of others taken")
    print(f"{INPUTS} mutated requests beside {len(honest.statuses)} posts, p99 {honest.p99_ms:.0f} ms")


@pytest.mark.parametrize("way", ["head", "body", "read"])
async def test_slow_clients_take_no_place_from_a_quick_one(node: NodeProcess, way: str) -> None:
    """The node keeps slow connections only within its limits and closes them after its time limits. Meanwhile
    an honest client posts 20 records a second, and all are answered in time."""
    before = Held.by(node)
    slow = Slow()
    async with honest_posts(node.port, 20) as honest, trio.open_nursery() as nursery:
        for number in range(SLOW_CLIENTS):
            nursery.start_soon(slow.run, way, node.port, number)
            await trio.sleep(1 / SLOW_PER_S)
        await eventually(lambda: slow.made == SLOW_CLIENTS)
        await trio.sleep(SLOW_S)
        held = (await trio.to_thread.run_sync(clients_of, node))["connections_open"] - 1
        assert not LONG or held <= 2  # connections of the honest client
        nursery.cancel_scope.cancel()
    honest.assert_served()
    assert slow.refused == 0
    assert_unharmed(node, before, 150)  # the node had 256 KiB of answers in memory for each
    print(f"\n{SLOW_CLIENTS} slow by {way}, {held} still connected after {SLOW_S:g} s")
    print(f"{len(honest.statuses)} posts beside them, p99 {honest.p99_ms:.0f} ms")


def clients_of(node: NodeProcess) -> dict[str, int]:
    """Return a node's counters of connected clients."""
    counts: dict[str, int] = node.get("/v1/node")["clients"]
    return counts


async def test_one_address_gets_no_more_than_its_share(node: NodeProcess) -> None:
    """Of 292 connections from one address the node accepts 256 and closes the others after their wait.
    Clients at other addresses are still served."""
    clients = [await RawClient.connect(node.port, "127.0.1.1") for _ in range(292)]
    try:
        for client in clients:  # An unfinished body keeps its slot for longer than the others wait.
            await client.say(post(b"x" * 40_000, "/v1/records")[:-1])
        await eventually(lambda: clients_of(node)["connections_refused"] == 36)
        await eventually(lambda: clients_of(node)["connections_open"] == 257)  # with that of this request
    finally:
        for client in clients:
            await trio.aclose_forcefully(client.stream)


async def test_a_stop_waits_for_no_deaf_reader(node: NodeProcess) -> None:
    """Fifty clients request large answers and do not read them. SIGTERM must still end the process within 10
    s."""
    ask = b"GET /listAllRecentData HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
    clients = [await RawClient.connect(node.port, address(number), 4096) for number in range(50)]
    try:
        for client in clients:
            await client.say(ask * 20)
        for client in clients:
            assert await client.stream.receive_some(16)  # the answer has begun
        began = time.monotonic()
        node.signal(signal.SIGTERM)
        assert node.process is not None
        assert await trio.to_thread.run_sync(partial(node.process.wait, 60)) == 0
        print(f"\nstopped in {time.monotonic() - began:.1f} s")
    finally:
        for client in clients:
            await trio.aclose_forcefully(client.stream)


async def test_few_file_descriptors_are_no_end() -> None:
    """The node may open 128 files and gets 300 connections. It closes those that do not fit at once, with few
    lines in the log. Older connections can still post. When the attack ends, all clients can post again."""
    with cluster() as made:
        port = free_port()
        arguments = ["--http", f"127.0.0.1:{port}", "--log-format", "json", "--multicast", "off"]
        node = NodeProcess(arguments, port, ("prlimit", "--nofile=128")).start()
        made.nodes.append(node)
        node.wait_ready()
        before, lines = Held.by(node), log_lines(node.log)
        early = await RawClient.connect(node.port, honest_address(0))
        clients, closed = list[RawClient](), list[RawClient]()
        statuses = [(await early.ask(RECORDS + b"Content-Length: 2\r\n\r\nhi")).status]

        async def keep_posting() -> None:
            while True:
                statuses.append((await early.ask(RECORDS + b"Content-Length: 2\r\n\r\nhi")).status)
                await trio.sleep(0.005)  # sets the rate of the client

        async def listen(client: RawClient) -> None:
            with suppress(trio.BrokenResourceError):
                assert await client.stream.receive_some() == b""
            closed.append(client)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_posting)
            for number in range(300):
                clients.append(await RawClient.connect(node.port, address(number)))
                nursery.start_soon(listen, clients[-1])
            await eventually(lambda: len(closed) >= 300 - 64)
            answered = len(statuses)
            await eventually(lambda: len(statuses) >= answered + 20)  # besides those that the node accepts
            assert log_lines(node.log) - lines <= 3, node.log.read_text()
            nursery.cancel_scope.cancel()
        assert set(statuses) == {201}
        for client in [*clients, early]:
            await trio.aclose_forcefully(client.stream)
        wait_until(lambda: open_files(node) <= before.files + 5, "descriptors are back", FILES_BACK_S)
        honest = Honest()
        for number in range(20):
            await honest.post(node.port, number)
        honest.assert_served()
        assert_unharmed(node, before)


ANSI = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")
"""Codes for colours, which slowhttptest prints between words."""


@pytest.mark.parametrize(
    "options",
    [
        ("-H", "-i", "5", "-t", "GET", "-x", "24"),
        ("-B", "-i", "5", "-s", "8192", "-t", "POST", "-x", "10"),
        ("-X", "-w", "512", "-y", "1024", "-n", "5", "-z", "32", "-k", "3"),
    ],
    ids=["headers", "body", "read"],
)
async def test_slowhttptest_finds_the_service_available(node: NodeProcess, options: tuple[str, ...]) -> None:
    """The tool opens 500 connections from nine addresses, and the node accepts them all. The node still
    serves the tool's own test requests and other clients."""
    need("slowhttptest")
    before = Held.by(node)
    # A probe waits behind 500 listings, which takes seconds on a busy machine.
    command = ["slowhttptest", "-c", "500", "-r", "200", "-p", "10", "-l", "30", *options]
    async with honest_posts(node.port, 20) as honest, spread(node.port) as port:
        command += ["-u", f"http://127.0.0.1:{port}/v1/records"]
        ended = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    said = ANSI.sub("", ended.stdout.decode())
    assert ended.returncode == 0, said or subprocess.list2cmdline(command)
    assert set(re.findall(r"service available: +(\w+)", said)) == {"YES"}, said
    honest.assert_served()
    assert_unharmed(node, before, 150 if "-X" in options else 20)  # memory for slow readers, as above
    print(f"\n{len(honest.statuses)} posts beside it, p99 {honest.p99_ms:.0f} ms")
