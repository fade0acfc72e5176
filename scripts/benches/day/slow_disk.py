"""List all records of a node whose disk is slow, and count the links that drop and the false alarms.

Three machines watch each other with the shortest `--down-after`. A job reports to the slow node each second,
for a check with the shortest period. The node's files are dropped from the file cache, and strace delays each
`pread` of its process, which is how SQLite reads one page.
"""

import os
import subprocess
import threading
import time
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from scripts.benches.day.nodes import day_cluster, read_listing
from scripts.benches.day.records import SMALL_BUDGET, Shape, fill
from scripts.benches.report import Figures, Step
from tests.processes import NodeProcess, wait_until
from tests.system.durable import log_lines
from validator.series import NOTICE_TAGS

READ_DELAY_US = 10_000
TEXT_BYTES_MAX = 30_000_000
ALARM_AFTER_S = 10


def measure_slow_disk(shape: Shape, records: int, step: Step) -> Figures:
    records = min(records, TEXT_BYTES_MAX // shape.text_bytes)
    with day_cluster() as (made, folder), ThreadPoolExecutor() as threads:
        step("filling", 0.0)
        for number in range(3):
            made.add("--data-dir", f"{folder}/{number}", "--down-after", f"{ALARM_AFTER_S}s", *SMALL_BUDGET)
        made.wait_linked()
        slow, witness, _ = made.nodes
        fill(slow.port, shape, range(records))
        wait_until(lambda: all(node.records >= records for node in made.nodes), "all nodes hold all records")
        cursor = witness.get("/v1/records?since=now")["next"]
        dropped = _links_dropped(made.nodes)
        _drop_from_cache(Path(folder, "0"))

        step("listing", 0.3)
        trace, done = Path(folder, "trace"), threading.Event()
        reporting = threads.submit(_keep_reporting, slow, done)
        try:
            with _slow_reads(slow.pid, trace):
                began_s = time.monotonic()
                read_listing(slow.port, "list_all", records)
                listing_s = time.monotonic() - began_s
            time.sleep(ALARM_AFTER_S)
        finally:
            done.set()

        if not (slow_reads := trace.read_text().count("(DELAYED)")):
            raise AssertionError(f"the node has listed {records} records without its disk; raise --records")
        new = witness.get(f"/v1/records?since={cursor}&limit=1000")["records"]
        tags = [record.get("attributes", {}).get("tags", "").split(",") for record in new]
        return {
            "links_dropped": _links_dropped(made.nodes) - dropped,
            "notices": sum(not NOTICE_TAGS.isdisjoint(each) for each in tags),
            "records": records,
            "listing_s": listing_s,
            "slow_reads": slow_reads,
            "stall_ms": slow.get("/v1/node")["loop_lag"]["max_ms"],
            "slowest_report_ms": reporting.result() * 1000,
        }


def _links_dropped(nodes: list[NodeProcess]) -> int:
    return sum(len(log_lines(node, "peer down")) for node in nodes)


def _keep_reporting(node: NodeProcess, done: threading.Event) -> float:
    """Report each second until `done` is set. Return the seconds that the slowest report took."""
    slowest_s = 0.0
    while not done.is_set():
        began_s = time.monotonic()
        answer = node.ask("PUT", f"/v1/series/jobs/copy?in={ALARM_AFTER_S}s&back=back", "late")
        if answer.status >= 300:
            raise AssertionError(f"a report has failed: {answer.body[:200]!r}")
        slowest_s = max(slowest_s, time.monotonic() - began_s)
        done.wait(1)
    return slowest_s


def _drop_from_cache(data_dir: Path) -> None:
    for path in data_dir.glob("journal.sqlite*"):
        with path.open("rb") as file:
            os.fsync(file)  # The kernel drops only clean pages.
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextmanager
def _slow_reads(pid: int, trace: Path) -> Generator[None]:
    """Delay the reads of all threads of a process, and write a line for each read to `trace`."""
    command = ["strace", "-f", "-p", str(pid), "-o", str(trace), "-e", "trace=pread64"]
    command += ["-e", f"inject=pread64:delay_enter={READ_DELAY_US}"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as strace:
        try:
            assert strace.stderr is not None
            if "attached" not in (line := strace.stderr.readline()):
                raise AssertionError(f"{line.strip()}; run this bench as root")
            yield
        finally:
            strace.terminate()
            strace.communicate()
