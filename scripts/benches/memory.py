"""Measure how much memory records need in a node, and how long other clients wait while the records arrive.
The node runs alone, with its normal settings, and gets the records in batches over HTTP. Memory is the
kernel's `VmRSS`.
"""

import json

from scripts.benches.machine import cpu_s, rss_mb
from scripts.benches.nodes import raw_of
from scripts.benches.probe import Probe
from scripts.benches.report import Figures, Step, percentile
from tests.processes import NodeProcess, cluster

BATCH_RECORDS = 5_000


def measure_memory(records: int, step: Step) -> Figures:
    with cluster() as made:
        step("starting a node", 0.0)
        (node,) = made.start(1)
        empty_mb, cpu = rss_mb(node.pid), cpu_s(node.pid)
        with Probe(node.port) as probe:
            _post_batches(node, records, step)
        used_s, lag = cpu_s(node.pid) - cpu, node.get("/v1/node")["loop_lag"]
        full_mb = rss_mb(node.pid)
    return {
        "rss_mb": full_mb,
        "rss_empty_mb": empty_mb,
        "bytes_per_record": (full_mb - empty_mb) * 1e6 / max(records, 1),
        "cpu_us_per_record": used_s * 1e6 / max(records, 1),
        "loop_max_ms": lag["max_ms"],
        "loop_cpu_max_ms": lag["cpu_max_ms"],
        "loop_over_50_ms": lag["over_50_ms_total"],
        "probe_p50_ms": percentile(probe.times_ms, 50),
        "probe_p99_ms": percentile(probe.times_ms, 99),
        "probe_max_ms": max(probe.times_ms),
    }


def _post_batches(node: NodeProcess, records: int, step: Step) -> None:
    for start in range(0, records, BATCH_RECORDS):
        step("posting", start / records)
        names = [f"bench-{i:07d}" for i in range(start, min(start + BATCH_RECORDS, records))]
        lines = [json.dumps({"id": name, "raw": raw_of(name)}) for name in names]
        answer = node.ask("POST", "/v1/records", "\n".join(lines), content_type="application/x-ndjson")
        if answer.status != 200 or answer.body.count(b'"status":201') != len(lines):
            raise AssertionError(f"the node refused a batch: {answer.status} {answer.body[:200]!r}")
