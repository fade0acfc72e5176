"""Measure how long a node needs to restore its records from the journal, until its first answer."""

import tempfile
import time
from pathlib import Path

from scripts.benches.machine import cpu_s, queued_s, rss_mb
from scripts.benches.report import Figures, Step
from tests.system.durable import durable_node, fill_journal, log_lines, running


def measure_restart(records: int, step: Step) -> Figures:
    """Raises AssertionError if a record is not restored."""
    with tempfile.TemporaryDirectory(prefix="dayfly-") as folder:
        step("writing the journal", 0.0)
        fill_journal(Path(folder), records)
        step("starting the node", 0.5)
        start_s = time.monotonic()
        with running(durable_node(Path(folder))) as node:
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
