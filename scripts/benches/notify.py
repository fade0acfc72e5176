"""Measure the way from an alert to a webhook: of three nodes, and of three Alertmanagers.

Each instance has a host of its own, and the receiver has a fourth. One process posts and receives, so one
clock times both ends.
"""

import contextlib
import http.client
import json
import re
import statistics
import subprocess
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Generator, Sequence
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Protocol

from node.admission.pipeline import RUN_AHEAD_MS_MAX
from scripts.benches.machine import exact_cpu_s
from scripts.benches.report import Case, Figures, Step
from tests.hosts.machines import Machine, wait_linked
from tests.hosts.network import Host, Network
from tests.processes import wait_until

ALERTMANAGER = "prometheus-alertmanager"
DELIVERY_COMPARED = ("well_ms", "plug_ms", "cut_ms", "well_copies", "plug_copies", "cut_copies")
PAUSE_S = 0.2
TURNS, TURN_POSTS = 10, 200


class Receiver:
    """Notes when each word `bench-…` arrives. A request counts once, however often it holds the word."""

    def __init__(self, host: Host, stack: contextlib.ExitStack) -> None:
        self.url = f"http://{host.address}:8000/"
        self.arrivals: defaultdict[str, list[float]] = defaultdict(list)
        self._arrived = threading.Condition()
        note = self._note

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                note(self.rfile.read(int(self.headers["content-length"])).decode())
                self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")

        with host.space.entered():
            server = stack.enter_context(ThreadingHTTPServer(("", 8000), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stack.callback(server.shutdown)

    def _note(self, body: str) -> None:
        now_s = time.perf_counter()
        with self._arrived:
            for word in set(re.findall(r"bench-\w+", body)):
                self.arrivals[word].append(now_s)
            self._arrived.notify_all()

    def time_ms(self, word: str, post: Callable[[str], None]) -> float:
        began_s = time.perf_counter()
        post(word)
        with self._arrived:
            if not self._arrived.wait_for(lambda: self.arrivals[word], 90):
                raise AssertionError(f"the alert {word} was lost")
        return (self.arrivals[word][0] - began_s) * 1000


def _connect(host: Host, port: int) -> http.client.HTTPConnection:
    """Use loopback, where a node does not limit the rate of posts."""
    connection = http.client.HTTPConnection("127.0.0.1", port, 60)
    with host.space.entered():
        connection.connect()
    return connection


def _ask(to: http.client.HTTPConnection, request: str, body: str = "", **headers: str) -> bytes:
    method, path = request.split()
    to.request(method, path, body.encode(), {"content-type": "application/json"} | headers)
    answer = to.getresponse()
    read = answer.read()
    if answer.status >= 300:
        raise AssertionError(f"{request}: {answer.status} {read[:300]!r}")
    return read


class System(Protocol):
    def sender(self) -> Host: ...

    def poster(self, living: Sequence[Host]) -> contextlib.AbstractContextManager[Callable[[str], None]]:
        """Open the connections that a source of alerts needs. `living` begins with the sender if it lives."""
        ...

    def kill(self, host: Host) -> None: ...


class Alertmanagers:
    def __init__(self, hosts: Sequence[Host], url: str, folder: Path, stack: contextlib.ExitStack) -> None:
        config = {
            "route": {"receiver": "hook", "group_by": ["alertname"], "group_wait": "0s"},
            "receivers": [{"name": "hook", "webhook_configs": [{"url": url, "send_resolved": False}]}],
        }
        (folder / "config.yml").write_text(json.dumps(config))
        self._processes: dict[Host, subprocess.Popen[bytes]] = {}
        for host in hosts:
            command = [ALERTMANAGER, "--config.file=config.yml", f"--storage.path=data{host.number}"]
            command += [f"--cluster.listen-address={host.address}:9094"]
            command += [f"--cluster.peer={other.address}:9094" for other in hosts[: hosts.index(host)]]
            with host.space.entered():
                process = subprocess.Popen(command, cwd=folder, stderr=subprocess.DEVNULL)
            self._processes[host] = process
            stack.callback(self.kill, host)
            wait_until(lambda h=host: bool(self._cluster(h)), "Alertmanager listens")
        wait_until(lambda: all(map(self._is_ready, hosts)), "the Alertmanagers have settled")

    def _cluster(self, host: Host) -> dict[str, Any]:
        with contextlib.suppress(ConnectionError), contextlib.closing(_connect(host, 9093)) as to:
            return json.loads(_ask(to, "GET /api/v2/status"))["cluster"]
        return {}

    def _is_ready(self, host: Host) -> bool:
        cluster = self._cluster(host)
        return cluster["status"] == "ready" and len(cluster["peers"]) == len(self._processes)

    def sender(self) -> Host:
        """The instances wait 15 s for each one whose name sorts before their own."""
        return min(self._processes, key=lambda host: self._cluster(host)["name"])

    @contextlib.contextmanager
    def poster(self, living: Sequence[Host]) -> Generator[Callable[[str], None]]:
        with contextlib.ExitStack() as stack:
            opened = [stack.enter_context(contextlib.closing(_connect(host, 9093))) for host in living]

            def post(word: str) -> None:
                for to in opened:
                    _ask(to, "POST /api/v2/alerts", json.dumps([{"labels": {"alertname": word}}]))

            yield post

    def kill(self, host: Host) -> None:
        self._processes[host].kill()
        self._processes[host].wait()


class Nodes:
    """A cluster from `init` and `join`: encrypted, closed, and with data directories."""

    def __init__(self, hosts: Sequence[Host], url: str, folder: Path, stack: contextlib.ExitStack) -> None:
        self.machines = {host: Machine(host, folder, stack) for host in hosts}
        self.first = self.machines[hosts[0]]
        for each in self.machines.values():
            each.run("dayfly init" if each is self.first else self.first.run("dayfly invite"))
            each.up()
        wait_linked(*self.machines.values())
        if url:
            self.add_rule(url)

    def add_rule(self, url: str) -> None:
        self.first.run(f"dayfly notify add hook {url} --no-test")
        wait_until(lambda: len(self._rule()["nodes"]) == len(self.machines), "all nodes stand in line")

    def _rule(self) -> dict[str, Any]:
        return self.first.admin("/v1/notify")["rules"][0]

    def sender(self) -> Host:
        name = self._rule()["sender"]
        return next(host for host, machine in self.machines.items() if machine.name == name)

    @contextlib.contextmanager
    def records(self, host: Host) -> Generator[Callable[..., bytes]]:
        """Yield a function that posts a body to `/v1/records`."""
        (file,) = self.machines[host].home.rglob("running/*.json")
        token = json.loads(file.read_text())["token"]
        with contextlib.closing(_connect(host, 8080)) as to:
            yield partial(_ask, to, "POST /v1/records", authorization=f"Bearer {token}")

    @contextlib.contextmanager
    def poster(self, living: Sequence[Host]) -> Generator[Callable[[str], None]]:
        """The last host is not the sender, so the alert has to cross a link first."""
        with self.records(living[-1]) as send:

            def post(word: str) -> None:
                send(json.dumps({"id": f"alerts/{word}", "raw": word}))

            yield post

    def kill(self, host: Host) -> None:
        self.machines[host].kill()


@contextlib.contextmanager
def _site(count: int) -> Generator[tuple[Network, Receiver, Path, contextlib.ExitStack]]:
    with (
        tempfile.TemporaryDirectory(prefix="dayfly-bench-") as folder,
        contextlib.closing(Network(count + 1)) as net,
        contextlib.ExitStack() as stack,
    ):
        yield net, Receiver(net.hosts[-1], stack), Path(folder), stack


def delivery_cases(alerts: int, watch_s: float) -> list[Case]:
    return [
        Case("Alertmanager", partial(measure_delivery, Alertmanagers, alerts, watch_s)),
        Case("dayfly", partial(measure_delivery, Nodes, alerts, watch_s)),
    ]


def measure_delivery(start: Callable[..., System], alerts: int, watch_s: float, step: Step) -> Figures:
    step("starting", 0.0)
    with _site(3) as (net, receiver, folder, stack):
        *hosts, outside = net.hosts
        system = start(hosts, receiver.url, folder, stack)

        def in_line() -> list[Host]:
            sender = system.sender()
            return [sender, *(host for host in hosts if host is not sender)]

        step("all is well", 0.2)
        well = [f"bench-well{n}" for n in range(alerts)]
        with system.poster(in_line()) as post:
            receiver.time_ms("bench-warm", post)
            figures = {"well_ms": statistics.median(_paced_ms(receiver, word, post) for word in well)}
        time.sleep(1.0)  # The others learn that the last alert was sent.

        step("the sender cannot reach the receiver", 0.4)
        line = in_line()
        net.cut(line[0], outside)
        with system.poster(line) as post:
            figures["cut_ms"] = receiver.time_ms("bench-cut", post)
        time.sleep(watch_s)
        cut_copies = len(receiver.arrivals["bench-cut"])
        net.heal()

        step("the sender's plug", 0.7)
        sender, *others = in_line()
        net.split([sender])
        system.kill(sender)
        with system.poster(others) as post:
            figures["plug_ms"] = receiver.time_ms("bench-plug", post)
        time.sleep(watch_s)
        return figures | {
            "well_copies": statistics.mean(len(receiver.arrivals[word]) for word in well),
            "cut_copies": cut_copies,
            "plug_copies": len(receiver.arrivals["bench-plug"]),
        }


def _paced_ms(receiver: Receiver, word: str, post: Callable[[str], None]) -> float:
    time.sleep(PAUSE_S)
    return receiver.time_ms(word, post)


def measure_cost(alerts: int, records: int, step: Step) -> Figures:
    """Compare lone nodes. They take short turns, so that other load on the machine affects all alike."""
    step("starting", 0.0)
    with _site(3) as (net, receiver, folder, stack):
        plain, small, large = (Nodes([host], "", folder, stack) for host in net.hosts[:3])
        step("storing", 0.2)
        # These records match the rule, but are older than it.
        for nodes, count in ((large, records), (small, records // 100), (plain, records // 100)):
            _fill(nodes, count)
        time.sleep(RUN_AHEAD_MS_MAX / 1000)  # The last stamps of a burst lie ahead of the clock.
        small.add_rule(receiver.url)
        large.add_rule(receiver.url)

        step("alerts", 0.6)
        with small.poster([small.first.host]) as to_small, large.poster([large.first.host]) as to_large:
            times = [
                (_paced_ms(receiver, f"bench-s{n}", to_small), _paced_ms(receiver, f"bench-l{n}", to_large))
                for n in range(alerts)
            ]
        small_ms, large_ms = map(statistics.median, zip(*times, strict=True))

        step("posts", 0.8)
        turns = [(_post_cpu_us(plain, turn), _post_cpu_us(small, turn)) for turn in range(TURNS)]
        plain_us, rule_us = map(statistics.median, zip(*turns, strict=True))
    return {
        "plain_cpu_us": plain_us,
        "rule_cpu_us": rule_us,
        "rule_to_plain": rule_us / plain_us,
        "small_store_ms": small_ms,
        "large_store_ms": large_ms,
        "large_to_small": large_ms / small_ms,
    }


def _fill(nodes: Nodes, count: int) -> None:
    with nodes.records(nodes.first.host) as send:
        for start in range(0, count, 5_000):
            numbers = range(start, min(start + 5_000, count))
            lines = "\n".join(json.dumps({"id": f"alerts/old{n}", "raw": "old"}) for n in numbers)
            if send(lines, **{"content-type": "application/x-ndjson"}).count(b'"status":201') != len(numbers):
                raise AssertionError("the node refused records")


def _post_cpu_us(nodes: Nodes, turn: int) -> float:
    """Post records that no rule takes."""
    with nodes.records(nodes.first.host) as send:
        used_s = exact_cpu_s(nodes.first.process.pid)
        for n in range(TURN_POSTS):
            send(json.dumps({"id": f"other/{turn}-{n}", "raw": "text"}))
        return (exact_cpu_s(nodes.first.process.pid) - used_s) * 1e6 / TURN_POSTS
