"""Post records over many keep-alive connections. This runs as its own process.

  python -m scripts.benches.load PORT CONNECTIONS WARM_UP COUNT PID [CERTIFICATE TOKEN]

Each connection sends its next request when the last one is answered. All requests are prepared before the
first one is sent, and of an answer only the length and the word "ok" are checked. So a request costs this
process about a tenth of what it costs the server.

The output is one JSON object. It describes the last COUNT requests, after WARM_UP requests that do not count,
and the CPU time that process PID used for them.
"""

import json
import re
import select
import sys
import time
from collections.abc import Iterator

from scripts.benches.closed import NO_LOGIN, Login
from scripts.benches.machine import exact_cpu_s
from scripts.benches.nodes import batch_of, connect
from scripts.benches.report import percentile

TIMEOUT_S = 20.0

_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)", re.IGNORECASE)


class Connection:
    def __init__(self, port: int, source: str = "127.0.0.1", login: Login = NO_LOGIN) -> None:
        self.socket = connect(port, source, login)
        self._data = b""
        self._sent_ns = 0

    def send(self, request: bytes) -> None:
        """The request fits into the socket buffer, so this does not block."""
        self._data = b""
        self._sent_ns = time.perf_counter_ns()
        self.socket.sendall(request)

    def receive(self) -> int | None:
        """Return the request's duration in ns, or None while the response is incomplete."""
        data = self.socket.recv(65536)
        self._data += data
        head = self._data.find(b"\r\n\r\n")
        length = _LENGTH.search(self._data) if head >= 0 else None
        if data and (length is None or len(self._data) < head + 4 + int(length[1])):
            return None
        if not self._data.startswith(b"HTTP/1.1 200 ") or b'"ok"' not in self._data[head:]:
            raise AssertionError(f"a post failed with {self._data[:200]!r}")
        return time.perf_counter_ns() - self._sent_ns


def post_request(record: bytes) -> bytes:
    head = b"POST /postNewData HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json\r\n"
    return b"%bcontent-length: %d\r\n\r\n%b" % (head, len(record), record)


def requests(name: str, count: int, login: Login = NO_LOGIN) -> Iterator[bytes]:
    """Return ready HTTP requests, each of which posts a different record of 150 bytes."""
    return (login.authorized(post_request(line)) for line in batch_of(name, 0, count).splitlines())


def run(port: int, connections: int, warm_up: int, count: int, pid: int, login: Login) -> dict[str, float]:
    """Post `warm_up + count` records over all connections, and return the duration and the CPU time of the
    last `count` posts."""
    waiting = list(requests("load", warm_up + count, login))
    waiting.reverse()
    ready = select.epoll()
    opened: dict[int, Connection] = {}
    connected_s: dict[int, float] = {}  # the connections that have had no answer yet
    guests: set[int] = set()  # they connect while all others post, and post only one record
    first_answer_s = 0.0  # the longest

    def add(source: str) -> int:
        began_s, connection = time.monotonic(), Connection(port, source, login)
        connected_s[connection.socket.fileno()] = began_s
        opened[connection.socket.fileno()] = connection
        ready.register(connection.socket, select.EPOLLIN)
        connection.send(waiting.pop())
        return connection.socket.fileno()

    for _ in range(connections):
        add("127.0.0.1")
    taken_ns: list[float] = []
    start_s = server_s = own_s = 0.0
    while len(taken_ns) < warm_up + count:
        for number, _ in ready.poll(TIMEOUT_S) or [(0, 0)]:
            taken = opened[number].receive()
            if taken is None:
                continue
            taken_ns.append(taken)
            if len(taken_ns) == warm_up:
                start_s, server_s, own_s = time.monotonic(), exact_cpu_s(pid), time.process_time()
            if len(taken_ns) < warm_up and len(taken_ns) % (warm_up // 5) == 0:
                guests.add(add("127.0.0.2"))
            if number in connected_s:
                first_answer_s = max(first_answer_s, time.monotonic() - connected_s.pop(number))
            if number in guests:
                ready.unregister(number)
            elif waiting:
                opened[number].send(waiting.pop())
    span_s, server_s, own_s = (
        time.monotonic() - start_s,
        exact_cpu_s(pid) - server_s,
        time.process_time() - own_s,
    )
    # The posts that were in flight after the warm-up also waited for the reading of the server's clock.
    counted = taken_ns[warm_up + connections :]
    p50_ms, p99_ms = percentile(counted, 50) / 1e6, percentile(counted, 99) / 1e6
    return {
        "cpu_us_per_request": server_s * 1e6 / count,
        "requests_per_s": count / span_s,
        "p50_ms": p50_ms,
        "p99_ms": p99_ms,
        "p99_to_p50": p99_ms / p50_ms,
        "first_answer_ms": first_answer_s * 1000,
        "load_cpu_us_per_request": own_s * 1e6 / count,
    }


if __name__ == "__main__":
    print(json.dumps(run(*map(int, sys.argv[1:6]), Login(*sys.argv[6:]))))
