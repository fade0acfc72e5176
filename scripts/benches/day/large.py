"""Fill one node, let a second one catch up, kill the first under a watch, and restart it.

Both nodes have a data directory and the default memory for records. A stall is the longest pass of a node's
event loop since the node started.
"""

import time
from collections.abc import Iterator
from pathlib import Path

from scripts.benches.catchup import catch_up
from scripts.benches.day.nodes import day_cluster
from scripts.benches.day.records import SHAPES, fill
from scripts.benches.machine import rss_mb
from scripts.benches.report import Figures, Step
from scripts.benches.restart import time_start
from scripts.benches.resume import Reader
from tests.processes import NodeProcess, wait_until

FILL_RECORDS = 100_000


def large_stages(records: int, release: str, step: Step) -> Iterator[Figures]:
    with day_cluster(release) as (made, folder):
        first = made.add("--data-dir", f"{folder}/first").wait_ready()
        began_s = time.monotonic()
        for start in range(0, records, FILL_RECORDS):
            step("filling", start / records / 2)
            fill(first.port, SHAPES["150B"], range(start, min(start + FILL_RECORDS, records)))
        yield {
            "fill_s": time.monotonic() - began_s,
            "disk_mb": sum(file.stat().st_size for file in Path(folder).rglob("*")) / 1e6,
            **_worst("filled", first),
        }

        caught_up = catch_up(made, records, step, "--data-dir", f"{folder}/second")
        second = made.nodes[1]
        wait_until(lambda: second.answers, "the second node is ready", 600)
        yield {
            "catch_up_s": caught_up["equal_s"],
            "catch_up_post_p99_ms": caught_up["post_p99_during_ms"],
            **_worst("served", first),
        }

        step("failover", 0.9)
        reader = Reader("now")
        reader.follow(first)
        held = first.records
        killed_s = time.monotonic()
        first.kill()
        missed = reader.post(second)
        events = reader.events(second)
        while missed not in reader.ids:
            next(events)
        yield {
            "failover_s": time.monotonic() - killed_s,
            "failover_repeats": reader.repeats + len(reader.ids) - len(reader.posted),
            **_worst("second", second),
        }

        step("restarting", 0.95)
        second.kill()
        started = time_start(first, held)
        yield {
            "restart_s": started["answers_s"],
            "restart_cpu_s": started["cpu_s"],
            **_worst("restarted", first),
        }


def _worst(name: str, node: NodeProcess) -> Figures:
    lag = node.get("/v1/node")["loop_lag"]
    return {
        f"{name}_peak_mb": rss_mb(node.pid, peak=True),
        f"{name}_stall_ms": lag["max_ms"],
        f"{name}_stall_cpu_ms": lag["cpu_max_ms"],
    }
