"""Measure whether a read by name costs more on a large store. A small and a large node take turns."""

import json
import statistics
from collections.abc import Iterable
from contextlib import closing
from itertools import batched

from scripts.benches.machine import exact_cpu_s
from scripts.benches.nodes import Client, bench_cluster
from scripts.benches.report import Figures, Step
from tests.processes import NodeProcess
from validator.floors import OUTDATED, floor_id

NAME = "home/temp"
FEW_VALUES, READS, TURNS = 1_000, 50, 9


def measure_names(values: int, floors: int, step: Step) -> Figures:
    """The values are all of one name. The floors are those of other names in its topic."""
    with bench_cluster() as cluster:
        small, large = nodes = [cluster.add(multicast=False).wait_ready() for _ in range(2)]
        step("storing values", 0.0)
        for node, count in ((small, FEW_VALUES), (large, values)):
            _post(
                node,
                ({"id": f"home/{n}", "raw": "21", "attributes": {"series": "temp"}} for n in range(count)),
            )
        figures = _compare("newest", f"/v1/records?newest=1&name={NAME}", nodes)
        step("storing floors", 0.5)
        _ask(large, "DELETE", [f"/v1/records/{floor_id(OUTDATED, f'home/s{n}')}" for n in range(floors)])
        return figures | _compare("series", f"/v1/series?prefix={NAME}", nodes)


def _post(node: NodeProcess, records: Iterable[object]) -> None:
    for batch in batched(records, 1_000, strict=False):
        body = "\n".join(map(json.dumps, batch))
        node.ask("POST", "/v1/records", body, content_type="application/x-ndjson")


def _ask(node: NodeProcess, method: str, paths: list[str]) -> float:
    """Return the node's CPU time for all these requests, in seconds."""
    start_s = exact_cpu_s(node.pid)
    with closing(Client(node.port)) as client:
        for path in paths:
            client.send(method, path)
            status, body = client.receive()
            if status >= 300 or (method == "GET" and body.count(b'"raw":') != 1):
                raise AssertionError(f"{method} {path} got {status} {body[:200]!r}")
    return exact_cpu_s(node.pid) - start_s


def _compare(work: str, path: str, nodes: list[NodeProcess]) -> Figures:
    turns = [[_ask(node, "GET", [path] * READS) * 1e6 / READS for node in nodes] for _ in range(TURNS)]
    small_us, large_us = map(statistics.median, zip(*turns, strict=True))
    return {f"{work}_small_us": small_us, f"{work}_large_us": large_us, f"{work}_ratio": large_us / small_us}
