"""Measure a publish, a poll and an idle subscriber in a node and in the real ntfy server.

Each case starts a fresh server, and sends one request at a time over one connection. The figures are the
server's CPU time and RSS. A wrong answer, or a message that misses its subscriber, fails the measurement.
"""

import contextlib
import http.client
import json
import resource
import time
from collections.abc import Callable, Generator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from typing import Any

from scripts.benches.machine import exact_cpu_s, rss_mb
from scripts.benches.nodes import TIMEOUT_S, bench_cluster, connect
from scripts.benches.report import Case, Figures, Step
from tests.api.apps.ntfy.original import ntfy_server
from tests.processes import NodeProcess

TITLE = "Backup done"
TOPIC_MESSAGES = 10
POLLED_TOPICS = 10
# Below a node's default limit for one client address.
SUBSCRIBERS_PER_ADDRESS = 40
# A slow or busy server gets fewer requests, so that the bench still ends.
PHASE_S_MAX = 5.0


class Client:
    def __init__(self, port: int, source: str = "127.0.0.1") -> None:
        self.socket = connect(port, source)
        self._host = f"127.0.0.1:{port}"

    def ask(self, request: str, headers: str = "", body: str = "") -> http.client.HTTPResponse:
        """Unlike `HTTPConnection`, send head and body in one segment, so the server reads once."""
        self.socket.sendall(f"{request} HTTP/1.1\r\nHost: {self._host}\r\n{headers}\r\n{body}".encode())
        answer = http.client.HTTPResponse(self.socket)
        answer.begin()
        if answer.status != 200:
            raise AssertionError(f"{request}: {answer.status} {answer.read(300)!r}")
        return answer

    def publish(self, topic: str, text: str) -> dict[str, Any]:
        headers = f"Title: {TITLE}\r\nContent-Length: {len(text)}\r\n"
        event: dict[str, Any] = json.loads(self.ask(f"POST /{topic}", headers, text).read())
        _expect([event.get(key) for key in ("topic", "title", "message")], [topic, TITLE, text])
        return event


@dataclass(frozen=True)
class Server:
    start: Callable[[], AbstractContextManager[NodeProcess]]
    fill: Callable[[NodeProcess, range], None]
    """Store these messages, which nobody will ask for. This is not measured."""


@contextlib.contextmanager
def _node() -> Generator[NodeProcess]:
    with bench_cluster() as made:
        yield made.start(1)[0]


def _fill_by_batch(node: NodeProcess, numbers: range) -> None:
    for start in range(0, len(numbers), 5_000):
        lines = [
            json.dumps({"id": f"other{n // TOPIC_MESSAGES}/m{n:011d}", "raw": _text(n)})
            for n in numbers[start : start + 5_000]
        ]
        answer = node.ask("POST", "/v1/records", "\n".join(lines), content_type="application/x-ndjson")
        _expect(answer.body.count(b'"status":201'), len(lines))


def _fill_one_by_one(server: NodeProcess, numbers: range) -> None:
    client = Client(server.port)
    with client.socket:
        for n in numbers:
            client.publish(f"other{n // TOPIC_MESSAGES}", _text(n))


DAYFLY = Server(_node, _fill_by_batch)
NTFY = Server(partial(ntfy_server, in_memory=True), _fill_one_by_one)


def ntfy_row(
    row: str, requests: int, subscribers: int | None, records: int | None
) -> tuple[list[Case], Sequence[str]]:
    """Return the cases of a row, and the figures to compare with its first case."""
    compared: Sequence[str] = ("publish_cpu_us", "poll_cpu_us")
    measure = partial(measure_ntfy, requests=requests)
    if row == "subscriber-growth":
        most = subscribers or 10_000
        runs = {f"{n:,} subscribers": partial(measure, DAYFLY, subscribers=n) for n in (most // 10, most)}
    elif row == "record-growth":
        most = records or 200_000
        runs = {f"{n:,} records": partial(measure, DAYFLY, records=n) for n in (most // 10, most)}
    else:
        size, compared = {
            "publish": ({}, ["publish_cpu_us"]),
            "subscribers": ({"subscribers": subscribers or 3_000}, ["publish_cpu_us", "kb_per_subscriber"]),
            "poll": ({"records": records or 20_000}, ["poll_cpu_us"]),
        }[row]
        label = "".join(f", {n:,} {what}" for what, n in size.items())
        runs = {n + label: partial(measure, s, **size) for n, s in (("ntfy", NTFY), ("dayfly", DAYFLY))}
    return [Case(name, run) for name, run in runs.items()], compared


def allow_open_files(count: int) -> bool:
    """Raise this process's soft limit if it is too low. Return False if the hard limit forbids that."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < count <= hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (count, hard))
    return count <= hard


def measure_ntfy(
    server: Server, step: Step, *, requests: int, subscribers: int = 0, records: int = 0
) -> Figures:
    step("starting", 0.0)
    figures: dict[str, float] = {}
    # The server ends first, so that it need not see each subscriber leave.
    with contextlib.ExitStack() as sockets, server.start() as process:
        step("storing", 0.1)
        stored = _store(server, process, records)
        step("subscribing", 0.4)
        before_mb = rss_mb(process.pid)
        feeds = [_subscribe(process.port, number, sockets) for number in range(subscribers)]
        if feeds:
            figures["kb_per_subscriber"] = (rss_mb(process.pid) - before_mb) * 1000 / subscribers
        client = Client(process.port)
        sockets.enter_context(client.socket)

        def poll(number: int) -> None:
            topic = number % POLLED_TOPICS
            lines = client.ask(f"GET /polled{topic}/json?poll=1").read().splitlines()
            _expect([_gist(json.loads(line)) for line in lines], stored[topic])

        def publish(number: int) -> None:
            # A prime stride spreads the messages over early and late subscribers.
            topic = number * 7919 % (subscribers or 100)
            sent = client.publish(f"own{topic}", _text(number))
            if feeds:
                _expect(_gist(_next_event(feeds[topic])), _gist(sent))

        step("polling", 0.7)
        figures["poll_cpu_us"] = _cpu_us(process.pid, poll, requests // 2)
        step("publishing", 0.85)
        figures["publish_cpu_us"] = _cpu_us(process.pid, publish, requests)
    return figures


def _store(server: Server, process: NodeProcess, records: int) -> list[list[tuple[str, ...]]]:
    """Spread the messages of the polled topics evenly among `records` in all, and return them by topic."""
    stored: list[list[tuple[str, ...]]] = [[] for _ in range(POLLED_TOPICS)]
    share = max(records // TOPIC_MESSAGES - POLLED_TOPICS, 0)
    for turn in range(TOPIC_MESSAGES):
        server.fill(process, range(turn * share, (turn + 1) * share))
        client = Client(process.port)
        with client.socket:
            for topic, messages in enumerate(stored):
                messages.append(_gist(client.publish(f"polled{topic}", _text(turn))))
    return stored


def _subscribe(port: int, number: int, sockets: contextlib.ExitStack) -> http.client.HTTPResponse:
    high, low = divmod(number // SUBSCRIBERS_PER_ADDRESS, 250)
    client = Client(port, f"127.1.{high}.{low + 1}")
    sockets.enter_context(client.socket)
    feed = sockets.enter_context(client.ask(f"GET /own{number}/json"))
    _expect(_next_event(feed)["event"], "open")
    return feed


def _next_event(feed: http.client.HTTPResponse) -> dict[str, Any]:
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        event: dict[str, Any] = json.loads(feed.readline())
        if event["event"] != "keepalive":
            return event
    raise AssertionError("a subscriber got only keepalives")


def _cpu_us(pid: int, request: Callable[[int], None], count: int) -> float:
    """Return the server's mean CPU time for a request, after a tenth as many to warm up."""

    def run(first: int, most: int, limit_s: float) -> float:
        used_s, deadline, done = exact_cpu_s(pid), time.monotonic() + limit_s, 0
        while done < most and time.monotonic() < deadline:
            request(first + done)
            done += 1
        time.sleep(0.05)  # work that a server does after its answer counts too
        return (exact_cpu_s(pid) - used_s) * 1e6 / done

    run(count, count // 10, PHASE_S_MAX / 10)
    return run(0, count, PHASE_S_MAX)


def _text(number: int) -> str:
    return f"Backup {number:07d} of /srv took 42 s and wrote 1.3 GB"


def _gist(event: dict[str, Any]) -> tuple[str, ...]:
    return tuple(event[key] for key in ("event", "id", "topic", "title", "message"))


def _expect(got: object, wanted: object) -> None:
    if got != wanted:
        raise AssertionError(f"the server sent {got!r} instead of {wanted!r}")
