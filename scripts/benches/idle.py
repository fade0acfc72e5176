"""Measure how much traffic, CPU time and memory nodes need when they all hold the same records and have
nothing to do.

The nodes run in their own network namespace. So every byte on its loopback interface comes from them,
including IP headers. No client talks to them during the measurement.
"""

import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing

from cluster.discovery.beacon import BEACON_BYTES
from scripts.benches.machine import cpu_s, loopback_traffic, rss_mb
from scripts.benches.nodes import Client, key_options, listens, raw_of
from scripts.benches.report import Figures, Step
from tests.processes import ROOT, NodeProcess, cluster, free_port, wait_until

# Records count as new for 2 s. After this pause every link has also carried a ping.
SETTLE_S = 6.0

LOAD_TIMEOUT_S = 120.0
IP_UDP_HEADER_BYTES = 28
ETHERNET_HEADER_BYTES = 14


def measure_idle(count: int, records: int, seconds: float, step: Step, *, members: bool = False) -> Figures:
    with tempfile.TemporaryDirectory() as folder, key_options(members) as key, cluster(*key) as made:
        step("starting nodes", 0.0)
        for number in range(count):
            if members:
                made.add("--data-dir", f"{folder}/{number}", "--down-after", "30s")
            else:
                made.add()
        made.wait_linked()
        nodes = made.nodes
        _fill(nodes, records, step)
        _sleep(SETTLE_S, "settling", step)
        return idle_cost(nodes, seconds, step)


def idle_cost(nodes: Sequence[NodeProcess], seconds: float, step: Step) -> Figures:
    """Measure running nodes for this time. The figures for a link assume a full mesh."""
    count = len(nodes)
    pids = [node.pid for node in nodes]
    start_s, traffic, cpu = time.monotonic(), loopback_traffic(), [cpu_s(pid) for pid in pids]
    _sleep(seconds, "idle", step)
    span_s, after = time.monotonic() - start_s, loopback_traffic()
    percents = [(cpu_s(pid) - used) / span_s * 100 for pid, used in zip(pids, cpu, strict=True)]
    memory = [rss_mb(pid) for pid in pids]
    if not all(peer["in_sync"] for node in nodes for peer in node.peers):
        raise AssertionError("at the end a node reports that it holds other records than a peer")
    beacons = after.datagrams - traffic.datagrams
    beacon_bytes = beacons * (BEACON_BYTES + IP_UDP_HEADER_BYTES)
    links = count * (count - 1) / 2
    sent = after.bytes - traffic.bytes + ETHERNET_HEADER_BYTES * (after.packets - traffic.packets)
    return {
        "node_bytes_per_s": sent / span_s / count,
        "link_bytes_per_s": (after.bytes - traffic.bytes - beacon_bytes) / span_s / links,
        "link_packets_per_s": (after.packets - traffic.packets - beacons) / span_s / links,
        "beacon_bytes_per_s": beacon_bytes / span_s,
        "cpu_percent_median": sorted(percents)[count // 2],
        "cpu_percent_max": max(percents),
        "rss_mb_median": sorted(memory)[count // 2],
        "rss_mb_max": max(memory),
        "window_s": span_s,
    }


def measure_start(step: Step) -> Figures:
    port, start_s = free_port(), time.monotonic()
    command = [sys.executable, "-m", "dayfly", "up", "--multicast", "off", "--log-level", "error"]
    with subprocess.Popen([*command, "--http", str(port)], cwd=ROOT) as server:
        try:
            while not listens(port):
                assert server.poll() is None, "the server has ended"
                time.sleep(0.003)
            listens_s = time.monotonic() - start_s
            with closing(Client(port)) as client:
                client.send("GET", "/healthz")
                client.receive()
            return {
                "listens_s": listens_s,
                "answers_s": time.monotonic() - start_s,
                "rss_mb": rss_mb(server.pid),
            }
        finally:
            server.terminate()


def _fill(nodes: Sequence[NodeProcess], records: int, step: Step) -> None:
    for start in range(0, records, 5_000):
        step("posting", start / records / 2)
        part = range(start, min(start + 5_000, records))
        lines = [json.dumps({"id": (name := f"idle-{i:06d}"), "raw": raw_of(name)}) for i in part]
        answer = nodes[0].ask("POST", "/v1/records", "\n".join(lines), content_type="application/x-ndjson")
        if answer.status != 200 or answer.body.count(b'"status":201') != len(lines):
            raise AssertionError(f"the node refused a batch: {answer.status} {answer.body[:200]!r}")
    full = f"every node holds {records} records"
    wait_until(lambda: all(n.records == records for n in nodes), full, LOAD_TIMEOUT_S)


def _sleep(seconds: float, what: str, step: Step) -> None:
    end_s = time.monotonic() + seconds
    while (left_s := end_s - time.monotonic()) > 0:
        step(what, 1 - left_s / seconds)
        time.sleep(min(left_s, 1.0))
