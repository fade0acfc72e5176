"""Compare how much CPU time and memory several versions of Dayfly need for the same work.

Each FOLDER is a checkout. The work is like that of `bench.py`, but the nodes of all versions keep running,
and a round consists of many short turns. So a machine that changes its speed affects all versions alike. The
output counts each turn as a round.

The ratios compare with the first folder in the same turn. Name it twice to see how large the noise is.

\b
Try it:
  git worktree add ../old HEAD~10
  python scripts/compare.py ../old ../old . --rounds 10
"""

import json
import secrets
import signal
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from select import select
from typing import Any, NamedTuple

import click

# Import the packages of this checkout, even if Dayfly is not installed.
sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from scripts.benches.backplane import crowd, pipelines
from scripts.benches.disk_writes import written_bytes
from scripts.benches.machine import exact_cpu_s, rss_mb
from scripts.benches.nodes import TIMEOUT_S, BenchCluster, Client, batch_of, bench_cluster, raw_of
from scripts.benches.options import reported
from scripts.benches.report import Case, Figures, Step, run_cases
from tests.processes import Cluster, NodeProcess, free_port, wait_until

BATCH_RECORDS = 1_000
CATCHUP_RECORDS = 20_000
CONNECTIONS = 50
WRITERS_POSTS = 300


def latency(made: Cluster, step: Step) -> Figures:
    """Post one record at a time. Return the CPU time of all nodes together for each record."""
    bodies = _bodies(4, 1)
    with closing(Client(made.nodes[0].port)) as client:
        start_us = _cpu_us(made.nodes)
        for body in bodies:
            client.send("POST", "/v1/records", body)
            assert client.receive()[0] == 201
            time.sleep(0.02)
        return {"cpu_us": (_cpu_us(made.nodes) - start_us) / len(bodies)}


def http(made: Cluster, step: Step) -> Figures:
    """Post over many connections at once. Return the CPU time for each post of the node that gets them."""
    waves = [_bodies(CONNECTIONS, 1) for _ in range(2)]
    with ExitStack() as stack:
        clients = [stack.enter_context(closing(Client(made.nodes[0].port))) for _ in range(CONNECTIONS)]
        made.nodes[0].ask("GET", "/healthz")  # after this answer, the node has accepted all connections
        start_us = _cpu_us(made.nodes[:1])
        for bodies in waves:
            for client, body in zip(clients, bodies, strict=True):
                client.send("POST", "/postNewData", body)
            assert {client.receive()[0] for client in clients} == {200}
        return {"cpu_us": (_cpu_us(made.nodes[:1]) - start_us) / len(waves) / CONNECTIONS}


def batch(made: Cluster, step: Step) -> Figures:
    """Post a batch to a single node. Return the CPU time for each record, and the memory of the node."""
    (node,), (body,) = made.nodes, _bodies(1, BATCH_RECORDS)
    with closing(Client(node.port)) as client:
        start_us = _cpu_us([node])
        client.send("POST", "/v1/records", body, "application/x-ndjson")
        assert client.receive()[1].count(b'"status":201') == BATCH_RECORDS
        return {"cpu_us": (_cpu_us([node]) - start_us) / BATCH_RECORDS, "rss_mb": rss_mb(node.pid)}


def catchup(made: Cluster, step: Step) -> Figures:
    """Let a new node copy all records. Return the CPU time of both nodes together for each record."""
    (serving,) = made.nodes
    while serving.records < CATCHUP_RECORDS:
        batch(made, step)
    records, address = serving.records, serving.get("/v1/node")["peer"]
    serving.signal(signal.SIGSTOP)  # so that copying begins only after the new node has started
    fresh = made.add("--join", address, multicast=False)
    wait_until(lambda: '"node up"' in fresh.log.read_text(), "the new node has started")
    start_us = _cpu_us(made.nodes)
    serving.signal(signal.SIGCONT)
    wait_until(lambda: fresh.records == records, "the new node has all records")
    used_us = _cpu_us(made.nodes) - start_us
    made.nodes.pop().kill()
    fresh.log.unlink()
    return {"cpu_us": used_us / records}


def writers(made: Cluster, step: Step, *, count: int) -> Figures:
    """Let `count` connections each post in a loop. Return a post's share of the time, CPU time and bytes."""
    (node,), bodies = made.nodes, _bodies(WRITERS_POSTS, 1)
    with ExitStack() as stack:
        idle = [stack.enter_context(closing(Client(node.port))) for _ in range(count)]
        waiting: set[Client] = set()
        node.ask("GET", "/healthz")  # after this answer, the node has accepted all connections
        start_us, start_s, start_bytes = _cpu_us([node]), time.perf_counter(), written_bytes(node)
        while bodies or waiting:
            for client in idle[: len(bodies)]:
                client.send("POST", "/v1/records", bodies.pop())
                waiting.add(client)
            idle = select(waiting, [], [], TIMEOUT_S)[0]
            assert {client.receive()[0] for client in idle} == {201}
            waiting.difference_update(idle)
        written_kb = (written_bytes(node) - start_bytes) / 1000
        assert written_kb, "the node wrote nothing; set TMPDIR to a folder on a disk"
        return {
            "post_us": (time.perf_counter() - start_s) * 1e6 / WRITERS_POSTS,
            "cpu_us": (_cpu_us([node]) - start_us) / WRITERS_POSTS,
            "written_kb": written_kb / WRITERS_POSTS,
        }


def labels(made: Cluster, step: Step, *, fields: Callable[[int], dict[str, Any]]) -> Figures:
    """Post a batch whose lines have further `fields`. Return a record's CPU time on the node and its peer."""
    (node, peer), name = made.nodes, secrets.token_hex(5)
    ids = [f"{name}-{number}" for number in range(BATCH_RECORDS)]
    body = "\n".join(json.dumps({"id": id, "raw": raw_of(id), **fields(n)}) for n, id in enumerate(ids))
    with closing(Client(node.port)) as client:
        start_us = _cpu_us(made.nodes)
        client.send("POST", "/v1/records", body.encode(), "application/x-ndjson")
        assert client.receive()[1].count(b'"status":201') == BATCH_RECORDS
        wait_until(lambda: peer.ask("GET", f"/v1/records/{ids[-1]}").status == 200, "the peer has the batch")
        return {"cpu_us": (_cpu_us(made.nodes) - start_us) / BATCH_RECORDS}


def _bodies(count: int, records: int) -> list[bytes]:
    name = secrets.token_hex(5)
    return [batch_of(name, number * records, records) for number in range(count)]


def _cpu_us(nodes: Sequence[NodeProcess]) -> float:
    return sum(exact_cpu_s(node.pid) for node in nodes) * 1e6


class Work(NamedTuple):
    """A measurement, and the nodes that it needs. Each figure in `compared` gets a ratio."""

    measure: Callable[[BenchCluster, Step], Figures]
    nodes: int
    turns: int  # in a round
    compared: tuple[str, ...] = ("cpu_us",)
    durable: bool = False
    closed: bool = False
    redis: bool = False


_OF_WRITERS = ("post_us", "cpu_us", "written_kb")
_TO_16 = partial(pipelines, subscribers=16, multi=False)
_IN_MULTI = partial(pipelines, subscribers=1, multi=True)

WORK = {
    "latency": Work(latency, 3, 15),
    "http": Work(http, 3, 15),
    "batch": Work(batch, 1, 20),
    "catchup": Work(catchup, 1, 1),
    "writers-1": Work(partial(writers, count=1), 1, 10, _OF_WRITERS, durable=True),
    "writers-4": Work(partial(writers, count=4), 1, 10, _OF_WRITERS, durable=True),
    "writers-12": Work(partial(writers, count=12), 1, 10, _OF_WRITERS, durable=True),
    "labels-none": Work(partial(labels, fields=lambda n: {}), 2, 10),
    "labels-same": Work(partial(labels, fields=lambda n: {"ttl": "1h"}), 2, 10),
    "labels-differ": Work(partial(labels, fields=lambda n: {"attributes": {"title": f"no. {n}"}}), 2, 10),
    "redis-16": Work(_TO_16, 2, 5, redis=True),
    "redis-16-closed": Work(_TO_16, 2, 5, closed=True, redis=True),
    "redis-multi": Work(_IN_MULTI, 2, 5, redis=True),
    "redis-multi-closed": Work(_IN_MULTI, 2, 5, closed=True, redis=True),
    "redis-crowd": Work(partial(crowd, multi=False), 1, 2, ("slowest_ms",), redis=True),
    "redis-crowd-multi": Work(partial(crowd, multi=True), 1, 2, ("slowest_ms",), redis=True),
}


@click.command(help=__doc__, context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("folders", nargs=-1, required=True, type=click.Path(exists=True, file_okay=False))
@click.option("--only", multiple=True, type=click.Choice(list(WORK)), help="Can be given several times.")
@reported
def compare(folders: tuple[str, ...], only: tuple[str, ...], rounds: int, **report: Any) -> None:
    for name in only or WORK:
        work = WORK[name]
        with ExitStack() as stack:
            cases: list[Case] = []
            for folder in folders:
                made = stack.enter_context(bench_cluster(durable=work.durable, closed=work.closed))
                made.code = Path(folder).resolve()
                for _ in range(work.nodes):
                    made.add(*(("--redis", str(free_port()), "--redis-ttl", "5m") if work.redis else ()))
                made.wait_linked()
                work.measure(made, lambda _what, _part: None)  # the first turn is slower, and does not count
                cases.append(Case(folder, partial(work.measure, made)))
            run_cases(name, cases, compared=work.compared, rounds=rounds * work.turns, **report)


if __name__ == "__main__":
    compare(prog_name="compare.py")
