"""Measure whether a read by name costs more on a large store. A small and a large node take turns."""

import statistics
import tempfile
import time
from contextlib import closing
from pathlib import Path

from scripts.benches.machine import exact_cpu_s
from scripts.benches.nodes import Client, bench_cluster
from scripts.benches.report import Figures, Step
from storage.journal.file import create_journal
from tests.processes import NodeProcess
from validator import Record, sign
from validator.floors import OUTDATED, floor_id

PATHS = {"newest": "/v1/records?newest=1&name=home/temp", "series": "/v1/series?prefix=home/temp"}
FEW_VALUES, READS, TURNS = 1_000, 20, 9


def measure_names(values: int, floors: int, step: Step) -> Figures:
    """The values are all of one name. The floors are those of other names in its topic."""
    figures: Figures = {}
    with tempfile.TemporaryDirectory(prefix="dayfly-") as folder, bench_cluster() as cluster:
        step("writing the journals", 0.0)
        folders = (
            _filled(Path(folder, "small"), FEW_VALUES, 0),
            _filled(Path(folder, "large"), values, floors),
        )
        nodes = [cluster.add("--data-dir", each, multicast=False).wait_ready() for each in folders]
        step("reading", 0.7)
        for work, path in PATHS.items():
            turns = [[_read_us(node, path) for node in nodes] for _ in range(TURNS)]
            small_us, large_us = map(statistics.median, zip(*turns, strict=True))
            figures |= {f"{work}_small_us": small_us, f"{work}_large_us": large_us}
            figures[f"{work}_ratio"] = large_us / small_us
    return figures


def _filled(data_dir: Path, values: int, floors: int) -> str:
    texts = [(f"home/{n}", "21", "series: temp\n") for n in range(values)]
    texts += [(floor_id(OUTDATED, f"home/s{n}"), "", "") for n in range(floors)]
    first_ms = time.time_ns() // 1_000_000 - len(texts)
    records = (Record.of(id, raw, sign(raw), first_ms + n, label) for n, (id, raw, label) in enumerate(texts))
    data_dir.mkdir()
    create_journal(data_dir / "journal.sqlite", records)
    return str(data_dir)


def _read_us(node: NodeProcess, path: str) -> float:
    """Return the node's CPU time for one request."""
    start_s = exact_cpu_s(node.pid)
    with closing(Client(node.port)) as client:
        for _ in range(READS):
            client.send("GET", path)
            status, body = client.receive()
            if status != 200 or body.count(b'"raw":') != 1:
                raise AssertionError(f"the node did not answer with one value: {status} {body[:200]!r}")
    return (exact_cpu_s(node.pid) - start_s) * 1e6 / READS
