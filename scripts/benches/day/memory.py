"""Measure the memory and the disk that one further record takes, in nodes, Redis and JetStream.

A server gets half of the records, and then the other half. Only the growth during the second half counts, so
the budget and other buffers of a fixed size are left out. A hash table doubles exactly once in that half.
Memory is the kernel's `VmRSS`, which leaves out the file cache.
"""

import json
import socket
import tempfile
import threading
import time
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from dayfly.client import Client
from scripts.benches.day.nodes import day_cluster
from scripts.benches.day.records import SMALL_BUDGET, Shape, fill
from scripts.benches.machine import rss_mb
from scripts.benches.nodes import connect, expect, listening
from scripts.benches.report import Case, Figures, Step
from tests.processes import NodeProcess, free_port

# Large records are fewer, so that their texts have no more than this in all.
TEXT_BYTES_MAX = 200_000_000

SETTLE_S = 1.0

# JetStream keeps each block of its files in memory until nobody has used the block for 5 s.
JETSTREAM_SETTLE_S = 6.0
DAY_NS = 86_400 * 10**9

DASHBOARD_EVERY_RECORDS = 20_000
DASHBOARD_PATHS = (
    "/v1/status",
    "/v1/topics",
    "/v1/series?numbers=1&brief=1",
    "/v1/records?before=now&newest=1",
)


class Server(NamedTuple):
    pid: int
    folder: str
    post: Callable[[Shape, range], None]


Start = Callable[[], AbstractContextManager[Server]]


def memory_cases(shape: Shape, records: int, release: str, *, others: bool) -> list[Case]:
    servers: dict[str, Start] = {release: partial(_node, release=release)} if release else {}
    servers["no disk"] = partial(_node, has_disk=False)
    servers["dayfly"] = partial(_node, *SMALL_BUDGET)
    servers["dashboard"] = partial(_node, *SMALL_BUDGET, has_dashboard=True)
    if others:
        servers |= {"Redis": _redis, "JetStream": _jetstream}
    half = min(records, TEXT_BYTES_MAX // shape.text_bytes) // 2
    return [Case(name, partial(_measure, start, shape, half)) for name, start in servers.items()]


def _measure(start: Start, shape: Shape, half: int, step: Step) -> Figures:
    memory_mb, disk_bytes = [], []
    with start() as server:
        for first in (0, half):
            step("posting", first / half / 2)
            server.post(shape, range(first, first + half))
            time.sleep(SETTLE_S)
            memory_mb.append(rss_mb(server.pid))
            disk_bytes.append(sum(file.stat().st_size for file in Path(server.folder).rglob("*")))
    return {
        "memory_bytes": (memory_mb[1] - memory_mb[0]) * 1e6 / half,
        "disk_bytes": (disk_bytes[1] - disk_bytes[0]) / half,
        "records": 2 * half,
        "rss_mb": memory_mb[1],
    }


@contextmanager
def _node(
    *options: str, release: str = "", has_disk: bool = True, has_dashboard: bool = False
) -> Generator[Server]:
    """Run a node. With `has_dashboard`, follow its feed and ask it what the dashboard's page asks."""
    with day_cluster(release) as (made, folder), ExitStack() as stack:
        node = made.add(*options, *(["--data-dir", folder] if has_disk else []), multicast=False).wait_ready()
        if has_dashboard:
            watch = stack.enter_context(stack.enter_context(Client(node.url)).watch())
            threading.Thread(target=lambda: sum(1 for _ in watch), daemon=True).start()

        def post(shape: Shape, numbers: range) -> None:
            for start in range(0, len(numbers), DASHBOARD_EVERY_RECORDS):
                fill(node.port, shape, numbers[start : start + DASHBOARD_EVERY_RECORDS])
                if has_dashboard:
                    _ask_as_dashboard(node, shape)

        yield Server(node.pid, folder, post)


def _ask_as_dashboard(node: NodeProcess, shape: Shape) -> None:
    for path in [*DASHBOARD_PATHS, *(["/v1/plots/home/0"] if shape.is_value else [])]:
        if (answer := node.ask("GET", path)).status != 200:
            raise AssertionError(f"{path} has failed: {answer.body[:200]!r}")


@contextmanager
def _redis() -> Generator[Server]:
    """Run Redis with its append-only file. Each record becomes an entry of one stream."""
    port = free_port()
    command = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--logfile", "/dev/null"]
    # A rewrite of the file would compress the repetitive texts, at a moment that differs between runs.
    command += ["--save", "", "--appendonly", "yes", "--auto-aof-rewrite-percentage", 0]

    def add(shape: Shape, number: int) -> str:
        words = ["XADD", "day", "*", "id", shape.id(number), "raw", shape.text(number)]
        return f"*{len(words)}\r\n" + "".join(f"${len(word.encode())}\r\n{word}\r\n" for word in words)

    def post(shape: Shape, numbers: range) -> None:
        with connect(port) as connection:
            for batch in shape.batches(numbers):
                request = "".join(add(shape, number) for number in batch)
                _ask(connection, request + "XLEN day\r\n", f":{batch.stop}\r\n")

    with tempfile.TemporaryDirectory() as folder, listening(port, *command, "--dir", folder) as pid:
        yield Server(pid, folder, post)


@contextmanager
def _jetstream() -> Generator[Server]:
    """Run NATS with one stream in files. Like a node, the stream recognises a repeated id for a day."""
    port = free_port()
    command = ["nats-server", "-a", "127.0.0.1", "-p", port, "-l", "/dev/null", "-js", "-sd"]
    hello = 'CONNECT {"verbose":false,"headers":true}\r\nSUB answers 1\r\n'
    stream = json.dumps({"name": "day", "storage": "file", "max_age": DAY_NS, "duplicate_window": DAY_NS})

    def publish(shape: Shape, number: int) -> str:
        head = f"NATS/1.0\r\nNats-Msg-Id: {shape.id(number)}\r\n\r\n"
        message = head + shape.text(number)
        return f"HPUB day answers {len(head)} {len(message.encode())}\r\n{message}\r\n"

    def post(shape: Shape, numbers: range) -> None:
        with connect(port) as connection:
            create = f"PUB $JS.API.STREAM.CREATE.day answers {len(stream)}\r\n{stream}\r\n"
            _ask(connection, hello + create, '"created"')
            for batch in shape.batches(numbers):
                _ask(connection, "".join(publish(shape, number) for number in batch), f'"seq":{batch.stop}}}')
        time.sleep(JETSTREAM_SETTLE_S)

    with tempfile.TemporaryDirectory() as folder, listening(port, *command, folder) as pid:
        yield Server(pid, folder, post)


def _ask(connection: socket.socket, request: str, answer: str) -> None:
    connection.sendall(request.encode())
    expect(connection, answer.encode())
