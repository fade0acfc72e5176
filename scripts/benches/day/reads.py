"""Measure the reads that could go through a whole day, on nodes that have started from the same journal."""

import re
import shutil
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, build_opener

from scripts.benches.day.journals import RARE_WORD, write_journal
from scripts.benches.day.nodes import day_cluster, read_listing
from scripts.benches.day.records import SHAPES, fill
from scripts.benches.machine import exact_cpu_s, rss_mb
from scripts.benches.report import Case, Figures, Step, run_cases
from scripts.benches.restart import TIMEOUT_S
from tests.processes import NodeProcess, wait_until

POSTED_VALUES = 5_000

_PAGE = "/v1/records?before=now&limit=100"
_SEARCH = f"{_PAGE}&loose=1&search="
TARGETS = {
    "values": {
        "first_page": f"{_PAGE}&newest=1",
        "topic_page": f"{_PAGE}&newest=1&prefix=home/",
        "plot": "/v1/plots/home/0",
    },
    "logs": {
        "rare_word": f"{_SEARCH}{RARE_WORD}",
        "common_word": f"{_SEARCH}index",
        "rare_word_in_topic": f"{_SEARCH}{RARE_WORD}&prefix=logs07/",
        "rare_word_in_hour": f"{_SEARCH}{RARE_WORD}&since=1h",
    },
}

# Cursors differ between two nodes.
_CURSOR = re.compile(rb"[0-9a-f]{12}\.[0-9]+\.[0-9]+")

# One turn of a node. It returns what all nodes must agree on.
Work = Callable[[NodeProcess], object]


def run_reads(store: str, records: int, journals: Path | None, release: str, **report: Any) -> None:
    """Print a table for each kind of work. `store` is as in `write_journal`."""
    title = f"reads, {store}"
    nodes: dict[str, NodeProcess] = {}
    with ExitStack() as stack:
        journals = journals or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dayfly-bench-")))
        journal = journals / f"{store}-{records}.sqlite"
        if not journal.exists():
            journals.mkdir(parents=True, exist_ok=True)
            write_journal(journal, store, records)
        for code in [release, ""] if release else [""]:
            made, folder = stack.enter_context(day_cluster(code))
            shutil.copy(journal, Path(folder, "journal.sqlite"))
            nodes[code or "dayfly"] = made.add("--data-dir", folder, multicast=False)
        starts = [Case(name, partial(_start, node, records)) for name, node in nodes.items()]
        compared = ("cpu_s", "rss_mb") if release else ()
        run_cases(f"{title}, restart", starts, compared=compared, **{**report, "rounds": 1})
        for what, work in _works(store, records).items():
            answers: set[object] = set()
            cases = [Case(name, partial(_turn, work, node, answers)) for name, node in nodes.items()]
            run_cases(f"{title}, {what}", cases, compared=("cpu_ms",) if release else (), **report)


def _works(store: str, records: int) -> dict[str, Work]:
    kind = store.partition("-")[0]
    works: dict[str, Work] = {what: partial(_get, target) for what, target in TARGETS[kind].items()}
    firsts = count(0, POSTED_VALUES)

    def post_values(node: NodeProcess) -> None:
        first = next(firsts)
        fill(node.port, SHAPES["values"], range(first, first + POSTED_VALUES))

    if kind == "values":
        return works | {"posts": post_values}
    return works | {"list_all": lambda node: read_listing(node.port, "list_all", records)}


def _get(target: str, node: NodeProcess) -> bytes:
    with build_opener(ProxyHandler({})).open(node.url + target, timeout=TIMEOUT_S) as response:
        return _CURSOR.sub(b"", response.read())


def _start(node: NodeProcess, records: int, _step: Step) -> Figures:
    wait_until(lambda: '"node up"' in node.log.read_text(), "the node has read its journal", TIMEOUT_S)
    if node.wait_ready().records != records:
        raise AssertionError(f"the node has {node.records:,} of {records:,} records; delete kept journals")
    return {"cpu_s": exact_cpu_s(node.pid), "rss_mb": rss_mb(node.pid)}


def _turn(work: Work, node: NodeProcess, answers: set[object], _step: Step) -> Figures:
    before_s = exact_cpu_s(node.pid)
    answers.add(work(node))
    cpu_ms = (exact_cpu_s(node.pid) - before_s) * 1000
    if len(answers) > 1:
        raise AssertionError(f"the answers differ: {[str(answer)[:300] for answer in answers]}")
    return {"cpu_ms": cpu_ms}
