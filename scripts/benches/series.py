"""Measure the memory of checks that report, the CPU time of a report, and that of reading a current value.

Reports go over HTTP to nodes with a data directory. The other cases run a whole node, without HTTP or peers,
in a fresh process and on the virtual clock of trio.
"""

import contextlib
import os
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import ProcessPoolExecutor
from itertools import cycle, islice
from multiprocessing import get_context
from pathlib import Path

import msgspec
import structlog
import trio
from trio.testing import MockClock

from cluster.protocol.engine_io import Now
from cluster.protocol.table_messages import RegistryEntry
from node.admission import PostedRecord
from node.apps.alerts.checks.entries import CHECK, StoredCheck
from node.apps.alerts.checks.schedule import DAY_MS, Schedule
from node.apps.alerts.scheduling.results import Scheduled
from node.data.saved_registry import SavedRegistry
from node.node import Node
from node.settings.config import load
from node.settings.sources import gather
from scripts.benches.machine import exact_cpu_s, rss_mb
from scripts.benches.nodes import Client, bench_cluster
from scripts.benches.report import Figures, Step
from tests.processes import NodeProcess
from validator.series import value_id

OLDER_VALUES = (10, 10_000)
GETS, GET_TURNS = 200, 50
FEW_CHECKS, REPORTS, REPORT_TURNS, DEFINITIONS = 10, 200, 10, 20


def measure_renewals(names: int, minutes: int, are_checks: bool, step: Step) -> Figures:
    step("renewing", 0.0)
    return _in_fresh_process(_renewals, names, minutes, are_checks)


def measure_reports(many: int, step: Step) -> Figures:
    """A node with few checks and one with many take turns. Both hold the same number of plans."""
    each = min(many, REPORTS)
    with tempfile.TemporaryDirectory() as folder, bench_cluster() as cluster:
        sides = [
            (
                cluster.add("--data-dir", data_dir_with_checks(Path(folder, side), count), multicast=False),
                count,
            )
            for side, count in (("few", FEW_CHECKS), ("many", many))
        ]
        senders = [(node.wait_ready(), cycle(range(count))) for node, count in sides]
        step("first reports", 0.0)
        for node, numbers in senders:
            _report_us(node, islice(numbers, many))
        step("reporting", 0.6)
        turns = [
            [_report_us(node, islice(numbers, each)) for node, numbers in senders]
            for _ in range(REPORT_TURNS)
        ]
        first_us = [_report_us(node, range(count, count + DEFINITIONS)) for node, count in sides]
        size_kb = SavedRegistry(Path(folder, "many")).path.stat().st_size / 1000
    return {
        "report_ratio": statistics.median(many_us / few_us for few_us, many_us in turns),
        "report_few_us": statistics.median(few_us for few_us, _ in turns),
        "report_many_us": statistics.median(many_us for _, many_us in turns),
        "definition_few_us": first_us[0],
        "definition_many_us": first_us[1],
        "registry_many_kb": size_kb,
    }


def data_dir_with_checks(folder: Path, checks: int, every_ms: int = DAY_MS) -> str:
    """Save the definitions at once, because each that comes over HTTP rewrites the whole file."""
    folder.mkdir(mode=0o700)
    value = msgspec.json.encode(StoredCheck(Schedule(every_ms), "no report", "back", {}))
    now_ms = time.time_ns() // 1_000_000
    SavedRegistry(folder).write([RegistryEntry(f"{CHECK}/jobs/{n}", now_ms, value) for n in range(checks)])
    return str(folder)


def _report_us(node: NodeProcess, numbers: Iterable[int]) -> float:
    """Return the node's CPU time for one of these reports."""
    paths, start_s = [f"/v1/series/jobs/{n}?in=1d&back=back" for n in numbers], exact_cpu_s(node.pid)
    with contextlib.closing(Client(node.port)) as client:
        for path in paths:
            client.send("PUT", path, b"no report", "text/plain")
            status, body = client.receive()
            if status != 201 or b'"check":{' not in body:
                raise AssertionError(f"the node did not take a report: {status} {body!r}")
    return (exact_cpu_s(node.pid) - start_s) * 1e6 / len(paths)


def measure_get(step: Step) -> Figures:
    step("reading", 0.0)
    return _in_fresh_process(_gets)


async def _renewals(node: Node, names: int, minutes: int, are_checks: bool) -> Figures:
    """Each second renews a sixtieth of the names. Growth counts from the end of minute 61."""
    idle_mb = rss_mb(os.getpid())
    sizes_mb: list[float] = []
    records: list[int] = []
    alarm, check_schedule = (
        PostedRecord("no report from this check"),
        Schedule(300_000) if are_checks else None,
    )
    for _ in range(minutes):
        for second in range(60):
            for number in range(second, names, 60):
                name, due_ms = f"checks/host-{number:04}", node.wall_ms() + 300_000
                done = node.plans.schedule(
                    name, alarm, due_ms, f"{name} reports again", check_schedule=check_schedule
                )
                if not isinstance(done, Scheduled):
                    raise AssertionError(f"the node refused a plan: {done}")
            await trio.sleep(1)
        sizes_mb.append(rss_mb(os.getpid()) - idle_mb)
        records.append(len(node))
    if len(node.checks) != names * are_checks:
        raise AssertionError(f"the node has {len(node.checks)} definitions")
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
            id, series = value_id(f"home/{older}", f"{older:06}{number:06}")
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
