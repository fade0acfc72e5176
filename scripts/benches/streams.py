"""Send one record to many streams: in a node, an earlier release, ntfy, NATS and a bare loop.

Each figure is a median over several records, and every stream must get every record.

- `cpu_ms` is the server's CPU time for one record, and `last_ms` the time until the last stream has it.
- `stall_ms` is the longest wait of a client that meanwhile posts to another topic, again and again.
- `one_reader_ms` is the time from a post to its arrival while only one stream is open.
- `subscribe_cpu_ms` is the server's mean CPU time for a new connection and its subscription.

All streams follow the topic `all`. With `own_topics`, each also follows a topic of its own, as the ntfy app
does over its one connection. The bare loop has no topics.
"""

import json
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from scripts.benches.closed import NO_LOGIN, Login
from scripts.benches.machine import exact_cpu_s
from scripts.benches.nodes import bench_cluster, connect, expect, listening, release_cluster
from scripts.benches.report import Case, Figures, Step
from tests.api.apps.ntfy.original import ntfy_server
from tests.api.live import handshake
from tests.api.rawhttp import frame
from tests.certificates import make_certificate
from tests.processes import free_port

STREAMS_COMPARED = ("cpu_ms", "stall_ms", "one_reader_ms")

# Below a node's default limit for one client address.
PER_ADDRESS = 40

# Longer than a node's pause between two deliveries, so that each record travels alone.
REST_S = 0.15

TEXT = b"#" + b"x" * 60 + b"#end"

# What to send, and what the answer must contain.
Exchange = tuple[bytes, bytes]


class Dialect(NamedTuple):
    subscribe: Callable[[list[str]], list[Exchange]]
    """Returns the exchanges that subscribe one connection to these topics."""
    publish: Exchange
    post_elsewhere: Exchange

    def authorized(self, login: Login) -> Dialect:
        def authorize(exchange: Exchange) -> Exchange:
            return login.authorized(exchange[0]), exchange[1]

        return Dialect(
            lambda topics: list(map(authorize, self.subscribe(topics))),
            authorize(self.publish),
            authorize(self.post_elsewhere),
        )


class Running(NamedTuple):
    port: int
    pid: int
    readers: Login = NO_LOGIN
    poster: Login = NO_LOGIN


def _get(target: str, accept: str = "*/*") -> bytes:
    return f"GET {target} HTTP/1.1\r\nHost: 127.0.0.1\r\nAccept: {accept}\r\n\r\n".encode()


def _http(subscribe: Callable[[list[str]], list[Exchange]]) -> Dialect:
    post = b"POST /%b HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: %d\r\n\r\n%b"
    publish, elsewhere = ((post % (topic, len(TEXT), TEXT), TEXT) for topic in (b"all", b"other"))
    return Dialect(subscribe, publish, elsewhere)


def _stream(topics: list[str]) -> str:
    return "/v1/stream?" + "&".join(f"prefix={topic}/" for topic in topics)


def _websocket(topics: list[str]) -> list[Exchange]:
    orders = (json.dumps({"op": "subscribe", "feed": topic, "prefix": f"{topic}/"}) for topic in topics)
    return [(handshake("/v1/ws"), b"\r\n\r\n"), *((frame(order.encode()), b"subscribed") for order in orders)]


FORMS = {
    "sse": _http(lambda topics: [(_get(_stream(topics)), b"keep-alive\n")]),
    # With a duration, each stream has another time in its cursors.
    "ndjson": _http(
        lambda topics: [(_get(f"{_stream(topics)}&since=1s", "application/x-ndjson"), b"keepalive")]
    ),
    "ws": _http(_websocket),
    "ntfy": _http(lambda topics: [(_get(f"/{','.join(topics)}/json"), b'"open"')]),
}
_NATS = Dialect(
    lambda topics: [
        (f"SUB {topic} {sid}\r\nPING\r\n".encode(), b"PONG") for sid, topic in enumerate(topics, 1)
    ],
    (b"PUB all %d\r\n%b\r\nPING\r\n" % (len(TEXT), TEXT), b"PONG"),
    (b"PUB other 1\r\nx\r\nPING\r\n", b"PONG"),
)
_BARE = Dialect(lambda _: [(b"SUB", b"OK")], (TEXT, b"OK"), (b"PING", b"OK"))

Server = Callable[[], AbstractContextManager[Running]]


@contextmanager
def _node(release: str = "", *options: str) -> Generator[Running]:
    with release_cluster(release, *options) as made:
        node = made.add(multicast=False).wait_ready()
        yield Running(node.port, node.pid)


@contextmanager
def _https_node() -> Generator[Running]:
    """Run an open node with both schemes on its port. Only its readers use HTTPS."""
    with tempfile.TemporaryDirectory() as folder:
        certificate, key = make_certificate(Path(folder))
        with _node("", "--http-cert", str(certificate), "--http-key", str(key), "--http-plain") as server:
            yield server._replace(readers=Login(str(certificate)))


@contextmanager
def _closed_node() -> Generator[Running]:
    with bench_cluster(closed=True) as made:
        node = made.add(multicast=False).wait_ready()
        yield Running(node.port, node.pid, made.login, made.login)


@contextmanager
def _ntfy() -> Generator[Running]:
    with ntfy_server(in_memory=True) as server:
        yield Running(server.port, server.pid)


@contextmanager
def _program(*command: object) -> Generator[Running]:
    port = free_port()
    with listening(port, *command, port) as pid:
        yield Running(port, pid)


def stream_cases(
    form: str,
    streams: int,
    records: int,
    release: str,
    *,
    others: bool,
    https: bool = False,
    closed: bool = False,
    own_topics: bool = False,
) -> list[Case]:
    servers: dict[str, tuple[Server, Dialect]] = {}
    if release:
        servers[release] = partial(_node, release), FORMS[form]
    servers["dayfly"] = _node, FORMS[form]
    if others:
        servers["ntfy"] = _ntfy, FORMS["ntfy"]
        servers["NATS"] = partial(_program, "nats-server", "-a", "127.0.0.1", "-l", "/dev/null", "-p"), _NATS
        servers["bare loop"] = partial(_program, sys.executable, "scripts/benches/bare_fanout.py"), _BARE
    if https:
        servers["dayfly, HTTPS"] = _https_node, FORMS[form]
    if closed:
        servers["dayfly, closed"] = _closed_node, FORMS[form]
    shape = streams, records, own_topics
    return [Case(name, partial(_measure, *server, *shape)) for name, server in servers.items()]


def _measure(
    server: Server, dialect: Dialect, streams: int, records: int, own_topics: bool, step: Step
) -> Figures:
    # The server ends first, so that it need not see each stream close.
    with ExitStack() as sockets, server() as (port, pid, readers_login, poster_login):
        dialect = dialect.authorized(poster_login)

        def subscribe(number: int) -> socket.socket:
            reader = sockets.enter_context(
                connect(port, f"127.0.0.{2 + number // PER_ADDRESS}", readers_login)
            )
            for exchange in dialect.subscribe(["all", f"own{number}"] if own_topics else ["all"]):
                _ask(reader, exchange)
            return reader

        step("one reader", 0.0)
        readers, poster = [subscribe(0)], sockets.enter_context(connect(port, login=poster_login))
        alone_s = [_deliver(poster, dialect, readers, 0.005) for _ in range(records * 20)]
        time.sleep(1.1)  # The new streams must not get these records.
        step("subscribing", 0.2)
        before_s = exact_cpu_s(pid)
        readers += map(subscribe, range(1, streams))
        subscribing_s = exact_cpu_s(pid) - before_s
        poster = sockets.enter_context(connect(port, login=poster_login))
        _deliver(poster, dialect, readers, REST_S)
        step("delivering", 0.5)
        cpu_s, last_s = [], []
        for _ in range(records):
            before_s = exact_cpu_s(pid)
            last_s.append(_deliver(poster, dialect, readers, REST_S))
            cpu_s.append(exact_cpu_s(pid) - before_s)
        stall_s = [_longest_wait(poster, dialect, readers, 2 * median(last_s)) for _ in range(records)]
    times = {"cpu_ms": cpu_s, "stall_ms": stall_s, "last_ms": last_s, "one_reader_ms": alone_s}
    figures = {name: median(values) * 1000 for name, values in times.items()}
    if streams > 1:
        figures["subscribe_cpu_ms"] = subscribing_s / (streams - 1) * 1000
    return figures


def _deliver(poster: socket.socket, dialect: Dialect, readers: list[socket.socket], rest_s: float) -> float:
    """Publish a record, and return the seconds until all readers have it."""
    request, answer = dialect.publish
    began_s = time.perf_counter()
    poster.sendall(request)
    # A process that sleeps on the next socket would make the server pay for waking it at each write.
    for reader in reversed(readers):
        expect(reader, TEXT)
    took_s = time.perf_counter() - began_s
    expect(poster, answer)
    time.sleep(rest_s)
    return took_s


def _longest_wait(
    poster: socket.socket, dialect: Dialect, readers: list[socket.socket], span_s: float
) -> float:
    waits_s = [_ask(poster, dialect.publish)]
    end_s = time.perf_counter() + span_s
    while time.perf_counter() < end_s:
        waits_s.append(_ask(poster, dialect.post_elsewhere))
    for reader in readers:
        expect(reader, TEXT)
    time.sleep(REST_S)
    return max(waits_s)


def _ask(connection: socket.socket, exchange: Exchange) -> float:
    began_s = time.perf_counter()
    connection.sendall(exchange[0])
    expect(connection, exchange[1])
    return time.perf_counter() - began_s
