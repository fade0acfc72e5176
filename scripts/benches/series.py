"""Measure the memory of plans that are renewed, and the cost of reading a current value.

Each case runs a whole node, without HTTP or peers, in a fresh process and on the virtual clock of trio.
"""

import os
import tempfile
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import structlog
import trio
from trio.testing import MockClock

from cluster.protocol.engine_io import Now
from node.admission import PostedRecord
from node.node import Node
from node.series.planner import Scheduled
from node.settings.config import load
from node.settings.sources import gather
from scripts.benches.machine import rss_mb
from scripts.benches.report import Figures, Step
from validator.series import member

# For up to 1,000 names. Level: the store does not grow, and RSS by no more than the allocator's slack.
RENEWALS_REQUIRED = {"above_idle_mb": 80.0, "records_growth_percent": 1.0, "rss_growth_percent": 5.0}
GET_REQUIRED = {"get_ratio": 1.2}

OLDER_VALUES = (10, 10_000)
GETS, GET_TURNS = 200, 50


def measure_renewals(names: int, minutes: int, step: Step) -> Figures:
    step("renewing", 0.0)
    return _in_fresh_process(_renewals, names, minutes)


def measure_get(step: Step) -> Figures:
    step("reading", 0.0)
    return _in_fresh_process(_gets)


async def _renewals(node: Node, names: int, minutes: int) -> Figures:
    """Each second renews a sixtieth of the names. Growth counts from the end of minute 61."""
    idle_mb = rss_mb(os.getpid())
    sizes_mb: list[float] = []
    records: list[int] = []
    alarm = PostedRecord("no report from this check")
    for _ in range(minutes):
        for second in range(60):
            for number in range(second, names, 60):
                name, due_ms = f"checks/host-{number:04}", node.wall_ms() + 300_000
                done = node.plans.schedule(name, alarm, due_ms, f"{name} reports again")
                if not isinstance(done, Scheduled):
                    raise AssertionError(f"the node refused a plan: {done}")
            await trio.sleep(1)
        sizes_mb.append(rss_mb(os.getpid()) - idle_mb)
        records.append(len(node))
    if node.plans.counts() != (names, 0) or node.plans.scheduler.totals["fired"]:
        raise AssertionError("an alarm rang although every report was in time")
    return {
        "above_idle_mb": max(sizes_mb),
        "after_first_hour_mb": sizes_mb[60],
        "rss_growth_percent": 100 * (max(sizes_mb[60:]) - sizes_mb[60]) / (idle_mb + sizes_mb[60]),
        "records": max(records),
        "records_growth_percent": 100 * (max(records[60:]) / records[60] - 1),
        "idle_mb": idle_mb,
    }


async def _gets(node: Node) -> Figures:
    """The two names take turns, and the fastest turn of each counts."""
    for older in OLDER_VALUES:
        for number in range(older + 1):
            id, series = member(f"home/{older}", f"{older:06}{number:06}")
            node.submit_many([PostedRecord(str(number), id, None, {"series": series})])
            if number % 100 == 0:
                await trio.sleep(1)
        newest = node.series.newest(f"home/{older}")
        if newest is None or newest.raw != str(older) or node.series.count(f"home/{older}") != older + 1:
            raise AssertionError(f"the node does not hold all values; the newest is {newest}")
    turns = [[_get_us(node, f"home/{older}") for older in OLDER_VALUES] for _ in range(GET_TURNS)]
    few_us, many_us = map(min, zip(*turns, strict=True))
    return {"get_ratio": many_us / few_us, "get_10_older_us": few_us, "get_10000_older_us": many_us}


def _get_us(node: Node, name: str) -> float:
    start_s = time.perf_counter()
    for _ in range(GETS):
        node.series.newest(name)
    return (time.perf_counter() - start_s) * 1e6 / GETS


def _in_fresh_process(measure: Callable[..., Awaitable[Figures]], *arguments: int) -> Figures:
    with ProcessPoolExecutor(1, get_context("spawn")) as pool:
        return pool.submit(_in_virtual_time, measure, *arguments).result()


def _in_virtual_time(measure: Callable[..., Awaitable[Figures]], *arguments: int) -> Figures:
    start_ms = time.time_ns() // 1_000_000

    def clock() -> Now:
        return Now(trio.current_time(), start_ms + int(trio.current_time() * 1000))

    async def run(settings_file: Path) -> Figures:
        given = {"multicast": ["off"], "peer": ["127.0.0.1:0"], "encoders": ["0"], "files": ["off"]}
        node = Node(load(gather(given, {}, settings_file)), clock)
        async with trio.open_nursery() as nursery:
            await nursery.start(node.run)
            figures = await measure(node, *arguments)
            node.close()
        return figures

    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger("error"))
    with tempfile.NamedTemporaryFile(suffix=".toml") as empty:
        return trio.run(run, Path(empty.name), clock=MockClock(autojump_threshold=0))
