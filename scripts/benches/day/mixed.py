"""Run five loads on one closed node that holds a day's records: each alone, and then all together.

Each client is a thread with one connection. The times of posts, pages and lists run from the request to the
end of the response. Those of polls and streams run from the post of an announcement to its arrival.
"""

import json
import time
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from http.client import HTTPResponse, HTTPSConnection
from itertools import count
from threading import Event
from typing import Any

from scripts.benches.closed import Login
from scripts.benches.day.nodes import LISTINGS, check_listing
from scripts.benches.day.records import RAISED_LIMITS, SHAPES, fill
from scripts.benches.nodes import bench_cluster
from scripts.benches.report import Figures, Step, percentile

# Loads end in reverse order. So a reader cannot finish merely because the posts have stopped, and the last
# list runs beside all other loads.
LOADS = ("posts", "polls", "streams", "pages", "lists")

POSTERS = 10
POST_EVERY_S = 0.1
PAGE_READERS = 8
PAGE_EVERY_S = 0.5
PAGE_RECORDS = 50
ANNOUNCE_EVERY_S = 1.0

# For one response, and for the clients of a load to finish.
TIMEOUT_S = 120.0

# Below a node's default limit for one client address.
PER_ADDRESS = 40


class Connection:
    def __init__(self, port: int, login: Login, source: str) -> None:
        self._headers = {"authorization": f"Bearer {login.token}"}
        self._https = HTTPSConnection(
            "127.0.0.1", port, timeout=TIMEOUT_S, source_address=(source, 0), context=login.tls
        )

    def request(self, method: str, target: str, body: bytes | None = None, **headers: str) -> HTTPResponse:
        self._https.request(method, target, body, self._headers | headers)
        response = self._https.getresponse()
        if response.status not in (200, 201):
            raise AssertionError(f"{method} {target} got status {response.status}: {response.read(300)!r}")
        return response

    def post(self, topic: str, text: str) -> None:
        self.request("POST", f"/{topic}", text.encode()).read()

    def page(self, query: str) -> Any:
        return json.load(self.request("GET", f"/v1/records?{query}"))

    def close(self) -> None:
        self._https.close()


class Load:
    """One run of the clients of one kind. `times_s` gets their measurements."""

    def __init__(self, name: str, connect: Callable[[], Connection], records: int, subscribers: int) -> None:
        self.name = name
        self.times_s: list[float] = []
        self._connect = connect
        self._records = records
        self._subscribers = subscribers
        self._stop = Event()

    @contextmanager
    def running(self) -> Generator[None]:
        """Run the clients during the block, then wait for them. Raises the error of one that has failed."""
        clients = self._clients()
        pool = ThreadPoolExecutor(len(clients))
        futures = [pool.submit(client) for client in clients]
        try:
            yield
        finally:
            self._stop.set()
            pool.shutdown(wait=False)  # A client that hangs ends with the node.
        done, waiting = wait(futures, TIMEOUT_S, FIRST_EXCEPTION)
        for future in done:
            future.result()
        if waiting:
            raise AssertionError(f"{len(waiting)} {self.name} have not finished within {TIMEOUT_S:g} s")

    def _clients(self) -> list[Callable[[], None]]:
        if self.name == "posts":
            return self._staggered(_post_reading, POSTERS, POST_EVERY_S)
        if self.name == "pages":
            return self._staggered(_read_page, PAGE_READERS, PAGE_EVERY_S)
        if self.name == "lists":
            return self._staggered(self._read_list, 1, 0.0)
        subscribe = _poll if self.name == "polls" else _stream
        feeds = [subscribe(self._connect(), self.name) for _ in range(self._subscribers)]
        return [*(partial(self._follow, feed) for feed in feeds), partial(self._announce, self._connect())]

    def _staggered(
        self, request: Callable[[Connection], None], clients: int, every_s: float
    ) -> list[Callable[[], None]]:
        """Return clients that each repeat a request with this period, or as soon as they have a response."""

        def repeat(connection: Connection, delay_s: float) -> None:
            time.sleep(delay_s)
            while True:
                began_s = time.monotonic()
                request(connection)
                took_s = time.monotonic() - began_s
                self.times_s.append(took_s)
                if self._stop.wait(every_s - took_s):
                    return

        return [partial(repeat, self._connect(), n * every_s / clients) for n in range(clients)]

    def _read_list(self, connection: Connection) -> None:
        check_listing(connection.request(*LISTINGS["list_all"]), self._records)

    def _announce(self, connection: Connection) -> None:
        for number in count():
            is_last = self._stop.wait(ANNOUNCE_EVERY_S)
            connection.post(self.name, json.dumps([number, time.monotonic(), is_last]))
            if is_last:
                return

    def _follow(self, texts: Iterable[str]) -> None:
        for expected, text in enumerate(texts):
            number, posted_s, is_last = json.loads(text)
            if number != expected:
                raise AssertionError(f"one of the {self.name} got announcement {number}, not {expected}")
            self.times_s.append(time.monotonic() - posted_s)
            if is_last:
                return
        raise AssertionError(f"one of the {self.name} ended before the last announcement")


def _post_reading(connection: Connection) -> None:
    connection.post("sensor", SHAPES["150B"].text(0))


def _read_page(connection: Connection) -> None:
    listed = len(connection.page("prefix=alerts/")["records"])
    if listed != PAGE_RECORDS:
        raise AssertionError(f"a page has {listed} of {PAGE_RECORDS} records")


def _poll(connection: Connection, topic: str) -> Iterator[str]:
    """Return the texts that are posted to a topic from this call on."""

    def texts(cursor: str) -> Iterator[str]:
        while True:
            page = connection.page(f"prefix={topic}/&since={cursor}&wait=60s")
            yield from (record["raw"] for record in page["records"])
            cursor = page["next"]

    return texts(connection.page(f"prefix={topic}/&since=now")["next"])


def _stream(connection: Connection, topic: str) -> Iterator[str]:
    """Like `_poll`, from a stream."""
    lines = connection.request("GET", f"/v1/stream?prefix={topic}/", accept="application/x-ndjson")
    return (event["raw"] for event in map(json.loads, lines) if "raw" in event)


@contextmanager
def _connections(port: int, login: Login) -> Generator[Callable[[], Connection]]:
    """Yield a function that makes a connection, which stays open until the end of the block."""
    opened: list[Connection] = []

    def connect() -> Connection:
        opened.append(Connection(port, login, f"127.0.0.{2 + len(opened) // PER_ADDRESS}"))
        return opened[-1]

    yield connect
    # After a failure, closing would wait for the threads that are still reading.
    for connection in opened:
        connection.close()


def measure_mixed(
    records: int, subscribers: int, seconds: float, step: Step, *, release: str = "", alone: bool = True
) -> Figures:
    alone_loads = LOADS if alone else ()
    stages = [*(("alone", (name,)) for name in alone_loads), ("together", LOADS)]
    figures: dict[str, float] = {}
    with bench_cluster(*RAISED_LIMITS, closed=True, release=release) as made:
        step("filling the node", 0.0)
        port = made.add(multicast=False).wait_ready().port
        with closing(Connection(port, made.login, "127.0.0.1")) as connection:
            for number in range(PAGE_RECORDS):
                connection.post("alerts", f"alert {number}")
        fill(port, SHAPES["150B"], range(records), made.login)
        for done, (stage, names) in enumerate(stages, 1):
            step(f"{', '.join(names)} {stage}", done / (len(stages) + 1))
            with _connections(port, made.login) as connect, ExitStack() as stack:
                loads = [Load(name, connect, records, subscribers) for name in names]
                began_s = time.monotonic()
                for load in loads:
                    stack.enter_context(load.running())
                time.sleep(seconds)
            for load in loads:
                figures[f"{load.name}_{stage}_p50_ms"] = percentile(load.times_s, 50) * 1000
                figures[f"{load.name}_{stage}_p99_ms"] = percentile(load.times_s, 99) * 1000
                if load.name == "posts":
                    figures[f"posts_{stage}_per_s"] = len(load.times_s) / (time.monotonic() - began_s)
    for name in alone_loads:
        figures[f"{name}_together_ratio"] = (
            figures[f"{name}_together_p50_ms"] / figures[f"{name}_alone_p50_ms"]
        )
    return dict(sorted(figures.items()))
