"""Compare how much CPU time and memory several versions of Dayfly need for the same work.

Each FOLDER is a checkout. The work is that of `bench.py latency`, `http`, `throughput`, `catchup` and
`memory`, but the nodes of all versions keep running, and a round consists of many short turns. So a machine
that changes its speed affects all versions alike. The output counts each turn as a round.

The ratios compare with the first folder in the same turn. Name it twice to see how large the noise is.

\b
Try it:
  git worktree add ../old HEAD~10
  python scripts/compare.py ../old ../old . --rounds 10
"""

import secrets
import signal
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

import click

# Import the packages of this checkout, even if Dayfly is not installed.
sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from scripts.benches.machine import exact_cpu_s, rss_mb
from scripts.benches.nodes import Client, batch_of
from scripts.benches.options import reported
from scripts.benches.report import Case, Figures, Step, run_cases
from tests.processes import Cluster, NodeProcess, cluster, wait_until

BATCH_RECORDS = 1_000
CATCHUP_RECORDS = 20_000
CONNECTIONS = 50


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


def _bodies(count: int, records: int) -> list[bytes]:
    name = secrets.token_hex(5)
    return [batch_of(name, number * records, records) for number in range(count)]


def _cpu_us(nodes: Sequence[NodeProcess]) -> float:
    return sum(exact_cpu_s(node.pid) for node in nodes) * 1e6


# name: (measurement, nodes, turns in a round)
WORK: dict[str, tuple[Callable[[Cluster, Step], Figures], int, int]] = {
    "latency": (latency, 3, 15),
    "http": (http, 3, 15),
    "batch": (batch, 1, 20),
    "catchup": (catchup, 1, 1),
}


@click.command(help=__doc__, context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("folders", nargs=-1, required=True, type=click.Path(exists=True, file_okay=False))
@click.option("--only", multiple=True, type=click.Choice(list(WORK)), help="Can be given several times.")
@reported
def compare(folders: tuple[str, ...], only: tuple[str, ...], rounds: int, **report: Any) -> None:
    for name in only or WORK:
        measure, count, turns = WORK[name]
        with ExitStack() as stack:
            cases: list[Case] = []
            for folder in folders:
                made = stack.enter_context(cluster())
                made.code = Path(folder).resolve()
                made.start(count)
                measure(made, lambda _what, _part: None)  # the first turn is slower, and does not count
                cases.append(Case(folder, partial(measure, made)))
            run_cases(name, cases, compared=("cpu_us",), rounds=rounds * turns, **report)


if __name__ == "__main__":
    compare(prog_name="compare.py")
