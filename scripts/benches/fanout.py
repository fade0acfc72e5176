"""Measure how much time a node needs to send each new record to many clients (subscribers) that are connected
by WebSockets.

The subscribers are simple sockets in this process, and one loop reads them all. They use several loopback
addresses, because a node limits the number of subscribers for each address. A client posts the records over
one connection, many in each request.

The text of each record contains exactly one `#`, so counting this byte counts the deliveries, wherever a read
ends. Two subscribers keep all their data, which must contain every record once and in order. The time runs
from the first posted byte to the last delivery.
"""

import json
import re
import selectors
import socket
import threading
import time
from collections.abc import Callable, Generator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field

from api.feeds.encodings import text_frame
from scripts.benches.machine import cpu_s, rss_mb
from scripts.benches.nodes import Client
from scripts.benches.report import Figures, Step
from tests.processes import cluster

# A node accepts at most 48 subscribers from one address.
PER_ADDRESS = 40

# Pads a record to about 150 bytes.
RAW_FILLING = "x" * 60

# The resolution of `cpu_s`.
CPU_TICK_S = 0.01

TIMEOUT_S = 120.0


_HANDSHAKE = (
    "GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
)


@dataclass
class Subscriber:
    """Counts deliveries. With `keeps`, it also keeps the bytes for checking."""

    socket: socket.socket
    keeps: bool
    records: int = 0
    data: list[bytes] = field(default_factory=list[bytes])

    def numbers(self) -> list[int]:
        return [int(n) for n in re.findall(rb"#(\d{8})", b"".join(self.data))]


def measure_fanout(subscribers: int, records: int, batch: int, size: int, step: Step) -> Figures:
    """Start a node with many subscribers, post records, and measure how long the node needs to send every
    record to every subscriber.

    Args:
        batch: the largest number of records that the node sends in one WebSocket message. With 0, the
            subscribers connect to `/websocket`, where each record has its own message.
        size: number of records in one POST request.
    """
    with cluster("--connections-max", str(subscribers * 2)) as made:
        step("starting", 0.0)
        node = made.start(1)[0]
        subscribe = json.dumps({"op": "subscribe", "batch": batch}).encode() if batch else b""
        with connected(node.port, "/v1/ws" if batch else "/websocket", subscribers, subscribe) as all_:
            bodies = [_body(start, min(size, records - start)) for start in range(0, records, size)]
            client = Client(node.port)

            def publish() -> None:
                for body in bodies:
                    client.send("POST", "/v1/records", body, "application/x-ndjson")
                    client.receive()

            figures = _deliver(all_, records, node.pid, publish, step)
            client.close()
    return figures


def _deliver(
    all_: Sequence[Subscriber], records: int, pid: int, publish: Callable[[], None], step: Step
) -> Figures:
    before_s, before_mb = cpu_s(pid), rss_mb(pid)
    began_s = time.monotonic()
    publisher = threading.Thread(target=publish, daemon=True)
    publisher.start()
    peak_mb = _read(all_, records, pid, step)
    span_s, used_s = time.monotonic() - began_s, max(cpu_s(pid) - before_s, CPU_TICK_S)
    publisher.join(TIMEOUT_S)
    for one in (all_[0], all_[-1]):
        if one.numbers() != list(range(records)):
            raise AssertionError("a subscriber did not get every record once and in order")
    deliveries = records * len(all_)
    return {
        "wall_us_per_delivery": span_s * 1e6 / deliveries,
        "cpu_us_per_delivery": used_s * 1e6 / deliveries,
        "deliveries_per_s": deliveries / span_s,
        "deliveries_per_cpu_s": deliveries / used_s,
        "records_per_s": records / span_s,
        "rss_mb_more": max(peak_mb - before_mb, 0.0),
    }


def _read(all_: Sequence[Subscriber], records: int, pid: int, step: Step) -> float:
    """Read until every subscriber has all records. Return the server's peak RSS in MB."""
    peak_mb, looked_s, deadline_s = 0.0, 0.0, time.monotonic() + TIMEOUT_S
    waiting, counted = len(all_), 0
    with selectors.DefaultSelector() as selector:
        for subscriber in all_:
            selector.register(subscriber.socket, selectors.EVENT_READ, subscriber)
        while waiting:
            if (now_s := time.monotonic()) > looked_s + 0.2:
                looked_s, peak_mb = now_s, max(peak_mb, rss_mb(pid))
                step("delivering", counted / records / len(all_))
                if now_s > deadline_s:
                    raise AssertionError(f"{waiting} subscribers still miss records after {TIMEOUT_S:g} s")
            for key, _ in selector.select(1.0):
                one: Subscriber = key.data
                data = one.socket.recv(1 << 18)
                if not data:
                    raise AssertionError("the server disconnected a subscriber")
                if one.keeps:
                    one.data.append(data)
                found = data.count(b"#")
                counted += found
                one.records += found
                if one.records == records:
                    selector.unregister(one.socket)
                    waiting -= 1
    return peak_mb


@contextmanager
def connected(port: int, path: str, count: int, said: bytes = b"") -> Generator[list[Subscriber]]:
    """Open `count` WebSockets to a server for the length of a `with` block. If `said` is not empty, send this
    message on each WebSocket and wait for the answer."""
    with ExitStack() as open_:
        all_: list[Subscriber] = []
        for number in range(count):
            source = (f"127.0.0.{2 + number // PER_ADDRESS}", 0)
            made = socket.create_connection(("127.0.0.1", port), TIMEOUT_S, source)
            open_.callback(made.close)
            all_.append(Subscriber(made, keeps=number in (0, count - 1)))
            made.sendall(_HANDSHAKE.format(path=path).encode() + b"")
            head = b""
            while not head.endswith(b"\r\n\r\n"):
                head += made.recv(1)
            if b" 101 " not in head:
                raise AssertionError(f"no WebSocket: {head!r}")
            if said:
                made.sendall(_masked(said))
                if b"subscribed" not in (answer := made.recv(4096)):
                    raise AssertionError(f"not subscribed: {answer!r}")
        yield all_


def _masked(payload: bytes) -> bytes:
    """Return a client's text frame with a zero mask."""
    frame = text_frame(payload)
    head = len(frame) - len(payload)
    return frame[:1] + bytes((frame[1] | 0x80,)) + frame[2:head] + bytes(4) + payload


def _body(start: int, count: int) -> bytes:
    return b"\n".join(
        json.dumps({"id": f"fan-{n:08d}", "raw": f"#{n:08d}{RAW_FILLING}"}).encode()
        for n in range(start, start + count)
    )
