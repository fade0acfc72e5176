"""Measure the Redis port: beside a real Redis for `bench.py`, and under bursts for `compare.py`."""

import socket
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

from api.apps.redis.resp import array
from scripts.benches.closed import NO_LOGIN, Login
from scripts.benches.machine import exact_cpu_s
from scripts.benches.nodes import BenchCluster, bench_cluster, connect, listening
from scripts.benches.probe import Probe
from scripts.benches.report import Case, Figures, Step, percentile
from tests.processes import NodeProcess, free_port

BACKPLANE_COMPARED = ("p50_ms", "awaited_per_s", "pipelined_per_s")

PIPELINE_MESSAGES = 100
IDLE_CHANNELS = 2_000
LATENCY_PAUSE_S = 0.01
TURN_PIPELINES = 10
CROWD_PIPELINES = 4
CROWD_PUBLISHERS = 32

# Not UTF-8, like the MessagePack that frameworks publish.
_PAYLOAD = b"\x82" * 200
_PUBLISH = array(["PUBLISH", "room", _PAYLOAD])
_MESSAGE = array(["message", "room", _PAYLOAD])

# The publisher's connection and the subscriber's.
_Pair = tuple[socket.socket, socket.socket]


def backplane_cases(messages: int) -> list[Case]:
    starts = {"Redis": _start_redis, "open": _start_nodes, "closed": partial(_start_nodes, closed=True)}
    return [Case(name, partial(_measure, start, messages)) for name, start in starts.items()]


def _start_redis(stack: ExitStack) -> _Pair:
    port = free_port()
    options = ["--bind", "127.0.0.1", "--port", port, "--save", "", "--logfile", "/dev/null"]
    stack.enter_context(listening(port, "redis-server", *options))
    return _log_in(stack, port), _log_in(stack, port)


def _start_nodes(stack: ExitStack, *, closed: bool = False) -> _Pair:
    made = stack.enter_context(bench_cluster("--redis-ttl", "5m", closed=closed))
    first, second = free_port(), free_port()
    for port in (first, second):
        made.add("--redis", str(port))
    made.wait_linked()
    return _log_in(stack, first, made.login), _log_in(stack, second, made.login)


def _log_in(stack: ExitStack, port: int, login: Login = NO_LOGIN) -> socket.socket:
    connection = stack.enter_context(connect(port, login=login))
    if login.token:
        connection.sendall(array(["AUTH", login.token]))
        _expect(connection, b"+OK\r\n")
    return connection


def _measure(start: Callable[[ExitStack], _Pair], messages: int, step: Step) -> Figures:
    """Time `messages` one by one, then 10 times as many with awaited replies, and 100 times in pipelines."""
    with ExitStack() as stack:
        step("starting", 0.0)
        publisher, subscriber = start(stack)
        channels = ["room", *(f"user{number}" for number in range(IDLE_CHANNELS))]
        subscriber.sendall(array(["SUBSCRIBE", *channels]))
        _expect(subscriber, b"".join(array(["subscribe", name, n]) for n, name in enumerate(channels, 1)))
        step("latency", 0.25)
        taken_ms = [_latency_ms(publisher, subscriber) for _ in range(messages)]
        step("awaited", 0.5)
        awaited_per_s = _rate(publisher, subscriber, 10 * messages, 1)
        step("pipelined", 0.75)
        pipelined_per_s = _rate(publisher, subscriber, messages, PIPELINE_MESSAGES)
    return {
        "p50_ms": percentile(taken_ms, 50),
        "p99_ms": percentile(taken_ms, 99),
        "awaited_per_s": awaited_per_s,
        "pipelined_per_s": pipelined_per_s,
    }


def pipelines(made: BenchCluster, step: Step, *, subscribers: int, multi: bool) -> Figures:
    """Publish on one node to subscribers on another. Return the CPU time of both for each message."""
    with ExitStack() as stack:
        publisher = _log_in(stack, _redis_port(made.nodes[0]), made.login)
        readers = [_log_in(stack, _redis_port(made.nodes[1]), made.login) for _ in range(subscribers)]
        for reader in readers:
            reader.sendall(array(["SUBSCRIBE", "room"]))
            _expect(reader, array(["subscribe", "room", 1]))
        start_s = sum(exact_cpu_s(node.pid) for node in made.nodes)
        for _ in range(TURN_PIPELINES):
            _publish_pipeline(publisher, multi)
            for reader in readers:
                _expect(reader, _MESSAGE * PIPELINE_MESSAGES)
        used_s = sum(exact_cpu_s(node.pid) for node in made.nodes) - start_s
    return {"cpu_us": used_s * 1e6 / (TURN_PIPELINES * PIPELINE_MESSAGES)}


def crowd(made: BenchCluster, step: Step, *, multi: bool) -> Figures:
    """Let many connections publish at once. Return the time of the slowest `/healthz` meanwhile."""
    (node,) = made.nodes

    def publish(publisher: socket.socket) -> None:
        for _ in range(CROWD_PIPELINES):
            _publish_pipeline(publisher, multi)

    with ExitStack() as stack, ThreadPoolExecutor(CROWD_PUBLISHERS) as pool:
        publishers = [_log_in(stack, _redis_port(node)) for _ in range(CROWD_PUBLISHERS)]
        with Probe(node.port, "/healthz") as probe:
            list(pool.map(publish, publishers))
    return {"slowest_ms": max(probe.times_ms)}


def _redis_port(node: NodeProcess) -> int:
    return int(node.arguments[node.arguments.index("--redis") + 1])


def _publish_pipeline(publisher: socket.socket, multi: bool) -> None:
    commands = _PUBLISH * PIPELINE_MESSAGES
    publisher.sendall(array(["MULTI"]) + commands + array(["EXEC"]) if multi else commands)
    if multi:
        _expect(publisher, b"+OK\r\n" + b"+QUEUED\r\n" * PIPELINE_MESSAGES + b"*%d\r\n" % PIPELINE_MESSAGES)
    _expect_counts(publisher, PIPELINE_MESSAGES)


def _latency_ms(publisher: socket.socket, subscriber: socket.socket) -> float:
    time.sleep(LATENCY_PAUSE_S)
    sent_s = time.perf_counter()
    publisher.sendall(_PUBLISH)
    _expect(subscriber, _MESSAGE)
    taken_s = time.perf_counter() - sent_s
    _expect_counts(publisher, 1)
    return taken_s * 1000


def _rate(publisher: socket.socket, subscriber: socket.socket, writes: int, size: int) -> float:
    """Publish `size` messages in each write, and return how many the subscriber gets in a second."""
    with ThreadPoolExecutor(1) as pool:
        begin_s = time.perf_counter()
        received = pool.submit(_expect, subscriber, _MESSAGE * (writes * size))
        for _ in range(writes):
            publisher.sendall(_PUBLISH * size)
            _expect_counts(publisher, size)
        received.result()
        return writes * size / (time.perf_counter() - begin_s)


def _expect_counts(publisher: socket.socket, count: int) -> None:
    """Read the replies to `PUBLISH`. Redis counts the subscriber, and a node counts only its own."""
    replies = _read(publisher, 4 * count)
    assert replies in (b":0\r\n" * count, b":1\r\n" * count), f"a message was refused: {replies[:200]!r}"


def _expect(connection: socket.socket, wanted: bytes) -> None:
    data = _read(connection, len(wanted))
    assert data == wanted, f"the server sent other bytes than expected: {data[:200]!r}"


def _read(connection: socket.socket, size: int) -> bytes:
    data = bytearray()
    while len(data) < size:
        more = connection.recv(min(size - len(data), 65536))
        assert more, "the server has closed the connection"
        data += more
    return bytes(data)
