"""Measure how long a node needs to restore its records from the journal, until its first answer."""

import tempfile
import time
from pathlib import Path

from scripts.benches.machine import cpu_s, queued_s, rss_mb
from scripts.benches.nodes import listens, release_cluster
from scripts.benches.report import Figures, Step
from tests.processes import NodeProcess, wait_until
from tests.system.durable import durable_node, fill_journal, log_lines, wait_answers

TIMEOUT_S = 1800.0


def measure_restart(records: int, release: str, step: Step) -> Figures:
    with tempfile.TemporaryDirectory(prefix="dayfly-") as folder, release_cluster(release) as made:
        step("writing the journal", 0.0)
        fill_journal(Path(folder), records)
        step("starting the node", 0.5)
        node = durable_node(Path(folder), "--records-max", str(records))
        node.code = made.code
        made.nodes.append(node)
        return time_start(node, records)


def time_start(node: NodeProcess, records: int) -> Figures:
    """Start a node, and wait for its first answer. Raises AssertionError if a record is not restored."""
    start_s = time.monotonic()
    process = node.start().process
    wait_until(lambda: listens(node.port) or process.poll() is not None, "the node listens", TIMEOUT_S)
    wait_answers(node)
    figures = {
        "answers_s": time.monotonic() - start_s,
        "cpu_s": cpu_s(node.pid),
        "without_a_core_s": queued_s(node.pid),
        "rss_mb": rss_mb(node.pid),
        "progress_lines": len(log_lines(node, "reading the journal")),
    }
    if node.records != records:
        raise AssertionError(f"the node restored {node.records:,} of {records:,} records")
    return figures
