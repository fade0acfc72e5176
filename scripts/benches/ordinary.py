"""Measure what lies beside the tuned path: `post_many`, whole lists, and large or split posts.

What is compared takes short turns, so that noise hits all alike.
"""

import json
import tempfile
import time
from collections import defaultdict
from collections.abc import Generator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from statistics import median

from dayfly.client import Client
from scripts.benches.load import Connection, post_request
from scripts.benches.machine import exact_cpu_s
from scripts.benches.nodes import Client as BareClient
from scripts.benches.nodes import batch_of, bench_cluster, raw_of
from scripts.benches.report import Figures, Step
from scripts.benches.throughput import BATCH_RECORDS, post_batches
from tests.processes import ROOT, NodeProcess, cluster, wait_until
from validator import sign

TURNS = 5
TURN_POSTS = 100

# The bytes of the text, and the most in one write. 1,448 bytes fill a TCP segment on Ethernet.
POST_SHAPES = {
    "5kb": (5_000, 65_536),
    "5kb_split": (5_000, 1_448),
    "25kb": (25_000, 65_536),
    "50kb": (50_000, 65_536),
}
PACKET_PAUSE_S = 0.001


def measure_post_many(count: int, records: int, step: Step, *, closed: bool = False) -> Figures:
    """Post to one of `count` nodes with data directories. A turn ends when all of them hold its records."""
    took_s = defaultdict[str, float](float)
    posted = defaultdict[str, int](int)
    texts = [raw_of(f"many-{number:07}") for number in range(records // TURNS)]
    with bench_cluster(durable=True, closed=closed) as made:
        nodes, login = made.start(count), made.login
        with (
            Client(nodes[0].url, token=login.token, ca=login.ca) as client,
            closing(BareClient(nodes[0].port, login)) as bare,
        ):
            for turn in range(TURNS):
                step("posting", turn / TURNS)
                ways = [
                    ("post", TURN_POSTS, lambda: [client.post(text) for text in texts[:TURN_POSTS]]),
                    ("post_many", len(texts), partial(client.post_many, texts)),
                    ("raw", len(texts), partial(post_batches, _batches(f"raw{turn}", len(texts)), [bare])),
                ]
                for name, size, post in ways:
                    posted[name] += size
                    began_s = time.perf_counter()
                    post()
                    _wait_held(nodes, sum(posted.values()))
                    took_s[name] += time.perf_counter() - began_s
    rates = {f"{name}_per_s": posted[name] / took_s[name] for name in posted}
    return {
        "to_post_ratio": rates["post_many_per_s"] / rates["post_per_s"],
        "to_raw_ratio": rates["post_many_per_s"] / rates["raw_per_s"],
        **rates,
    }


def measure_listing(against: Path | None, records: int, step: Step, *, from_disk: bool) -> Figures:
    """Measure `/listAllRecentData`, and a poll of `/v1/records` that finds nothing new."""
    cpu_ms = defaultdict[str, list[float]](list)
    with _lone_nodes(against, from_disk=from_disk) as nodes:
        step("filling", 0.0)
        for node in nodes.values():
            with closing(BareClient(node.port)) as bare:
                post_batches(_batches("list", records), [bare])
            if len(node.listing()) != records:
                raise AssertionError("the list is not complete")
        for turn in range(TURNS):
            step("listing", turn / TURNS)
            for suffix, node in nodes.items():
                cursor = node.get("/v1/records?since=now")["next"]
                for name, path in (("list", "/listAllRecentData"), ("poll", f"/v1/records?since={cursor}")):
                    before_s = exact_cpu_s(node.pid)
                    if node.ask("GET", path).status != 200:
                        raise AssertionError(f"the node refused {path}")
                    cpu_ms[name + suffix].append((exact_cpu_s(node.pid) - before_s) * 1000)
    return _medians(cpu_ms, "cpu_ms")


def measure_post_sizes(against: Path | None, step: Step) -> Figures:
    """Measure a node's CPU time for a post of each of `POST_SHAPES`."""
    cpu_us = defaultdict[str, list[float]](list)
    with _lone_nodes(against, from_disk=False) as nodes:
        for turn in range(TURNS):
            step("posting", turn / TURNS)
            for name, (size, write_bytes) in POST_SHAPES.items():
                for suffix, node in nodes.items():
                    cpu_us[name + suffix].append(_post_cpu_us(node, f"{name}/{turn}", size, write_bytes))
    figures = _medians(cpu_us, "cpu_us")
    return {"50kb_to_25kb_ratio": figures["50kb_cpu_us"] / figures["25kb_cpu_us"], **figures}


def _post_cpu_us(node: NodeProcess, prefix: str, size: int, write_bytes: int) -> float:
    fields = {"raw": "x" * size, "signature": sign("x" * size)}
    requests = [
        post_request(json.dumps({"id": f"{prefix}/{n}", **fields}).encode()) for n in range(TURN_POSTS)
    ]
    connection = Connection(node.port)
    with connection.socket:
        before_s = exact_cpu_s(node.pid)
        for request in requests:
            for start in range(0, len(request), write_bytes):
                if start:
                    time.sleep(PACKET_PAUSE_S)
                connection.send(request[start : start + write_bytes])
            while connection.receive() is None:
                pass
        return (exact_cpu_s(node.pid) - before_s) * 1e6 / TURN_POSTS


@contextmanager
def _lone_nodes(against: Path | None, *, from_disk: bool) -> Generator[dict[str, NodeProcess]]:
    """Yield a node of this checkout and one of `against`, by the suffix of their figures."""
    nodes = {}
    with ExitStack() as stack:
        for suffix, code in (("", ROOT), ("_against", against)):
            if code is not None:
                folder = stack.enter_context(tempfile.TemporaryDirectory())
                options = ["--data-dir", folder, "--record-memory", "1MiB"] if from_disk else []
                made = stack.enter_context(cluster(*options))
                made.code = code
                nodes[suffix] = made.add(multicast=False).wait_ready()
        yield nodes


def _medians(turns: dict[str, list[float]], unit: str) -> dict[str, float]:
    """Return the median of each figure, and that of its ratios to the other checkout."""
    figures = {}
    for name, values in turns.items():
        if others := turns.get(f"{name}_against"):
            figures[f"{name}_ratio"] = median(
                ours / theirs for ours, theirs in zip(values, others, strict=True)
            )
        figures[f"{name}_{unit}"] = median(values)
    return figures


def _batches(name: str, records: int) -> list[bytes]:
    return [batch_of(name, n, min(BATCH_RECORDS, records - n)) for n in range(0, records, BATCH_RECORDS)]


def _wait_held(nodes: list[NodeProcess], records: int) -> None:
    wait_until(lambda: all(node.records == records for node in nodes), "every node holds all records")
