"""Measure what the runs of checks cost: CPU time, traffic and disk for a report, and the registry's size.

Each case is a pair of nodes with data directories. The first takes 1,000 pings a minute, for 1,000 checks
whose histories are full. The figures are those of both nodes together. A round should span several
comparisons of the registries, which is where a mixed pair pays.
"""

import contextlib
import tempfile
import time
from pathlib import Path
from typing import NamedTuple
from uuid import uuid4

import msgspec

from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.quotas import CHECKS_MAX
from cluster.registry.table import REPORT, RegistryTable, read_value
from node.apps.alerts.checks.entries import CHECK, Report, StoredCheck
from node.apps.alerts.checks.history import short_id
from node.apps.alerts.checks.reports import Reports
from node.apps.alerts.checks.schedule import DAY_MS, Schedule
from node.apps.alerts.plans.plan import RunNote, StoredPlan
from node.data.saved_registry import SavedRegistry
from node.inputs.run import RUNS_MAX
from scripts.benches.disk_writes import REGISTRY_SAVED_EVERY_MINUTES, written_bytes
from scripts.benches.machine import bytes_between, exact_cpu_s
from scripts.benches.nodes import Client
from scripts.benches.report import Figures, Step
from tests.processes import ROOT, NodeProcess, cluster
from validator.series import value_id

PER_MINUTE = CHECKS = 1_000


class Pair(NamedTuple):
    """The code of the node that takes the pings and of its peer, and whether each run sends `/start`."""

    first: Path
    second: Path
    with_start: bool


def pairs_for(against: Path | None) -> dict[str, Pair]:
    pairs = {"dayfly": Pair(ROOT, ROOT, False), "dayfly with /start": Pair(ROOT, ROOT, True)}
    if against is not None:
        pairs["older"] = Pair(against, against, False)
        pairs["older with /start"] = Pair(against, against, True)
        pairs["mixed"] = Pair(ROOT, against, False)
    return pairs


def measure_pair(pair: Pair, seconds: float, step: Step) -> Figures:
    entries = _entries(CHECKS, with_history=pair.first == ROOT)
    with tempfile.TemporaryDirectory() as folder, cluster() as nodes:
        for number, code in enumerate((pair.first, pair.second)):
            nodes.code = code
            nodes.add("--data-dir", _data_dir(Path(folder, str(number)), entries))
        nodes.wait_linked()
        before = _used(nodes.nodes)
        reports = _ping_for(nodes.nodes[0], seconds, step, with_start=pair.with_start)
        cpu_s, sent, written = (now - then for now, then in zip(_used(nodes.nodes), before, strict=True))
        # A round is too short to see the lazy entries being saved, so their share is added.
        saved = sum(SavedRegistry(path).path.stat().st_size for path in Path(folder).iterdir())
    return {
        "cpu_ms": cpu_s * 1000 / reports,
        "traffic_kb": sent / reports / 1000,
        "disk_kb": (written / reports + saved / (REGISTRY_SAVED_EVERY_MINUTES * PER_MINUTE)) / 1000,
    }


def measure_full_registry(step: Step) -> Figures:
    """Start a node with the most checks, each with a full history, and ask for its status."""
    step("filling", 0.0)
    entries = _entries(CHECKS_MAX, with_history=True)
    with tempfile.TemporaryDirectory() as folder, cluster() as nodes:
        node = nodes.add("--data-dir", _data_dir(Path(folder, "data"), entries)).wait_ready()
        last = f"jobs/{CHECKS_MAX - 1:04}"
        node.ask("POST", f"/v1/ping/{last}?rid={uuid4()}")
        if len(node.get(f"/v1/checks/{last}")["runs"]) != RUNS_MAX:
            raise AssertionError("a history was cut, so the histories do not fit")
        start_s = exact_cpu_s(node.pid)
        status = node.ask("GET", "/v1/status").body
        return {
            "registry_mb": sum(len(entry.key) + len(entry.value) for entry in entries) / 1e6,
            "status_bytes_per_check": len(status) / CHECKS_MAX,
            "status_cpu_ms": (exact_cpu_s(node.pid) - start_s) * 1000,
        }


def _entries(checks: int, *, with_history: bool) -> list[RegistryEntry]:
    """Return the entries of checks that have run each minute for half an hour."""
    table = RegistryTable()
    reports = Reports(table)
    start_ms = time.time_ns() // 1_000_000 - RUNS_MAX * 60_000
    id, series = value_id("jobs/0000", "0123456789abcdef")
    label = f"series: {series}\n"
    for number in range(RUNS_MAX):
        at_ms = start_ms + number * 60_000
        note = RunNote(0, 12_345, short_id(str(number)), is_tolerated=False)
        plan = StoredPlan(
            "jobs/0000", at_ms, start_ms, 60_000, at_ms + DAY_MS, id, "silent", label, True, note
        )
        reports.merge(reports.with_newest(plan, read_value(table.get(f"{REPORT}/jobs/0000"), Report)))
    (made,) = table
    report = made.value if with_history else msgspec.json.encode(read_value(made, Report))
    check = msgspec.json.encode(StoredCheck(Schedule(DAY_MS), "no report", "back", {}))
    return [
        RegistryEntry(f"{kind}/jobs/{number:04}", made.version, value.replace(b'"0000"', b'"%04d"' % number))
        for number in range(checks)
        for kind, value in ((CHECK, check), (REPORT, report))
    ]


def _data_dir(folder: Path, entries: list[RegistryEntry]) -> str:
    folder.mkdir(mode=0o700)
    SavedRegistry(folder).write(entries)
    return str(folder)


def _used(nodes: list[NodeProcess]) -> tuple[float, float, float]:
    """Return the CPU seconds of these nodes, and the bytes that they have exchanged and written."""
    pids = [node.pid for node in nodes]
    return sum(map(exact_cpu_s, pids)), bytes_between(pids), sum(map(written_bytes, nodes))


def _ping_for(node: NodeProcess, seconds: float, step: Step, *, with_start: bool) -> int:
    """Return how many reports the node has taken."""
    reports = round(seconds * PER_MINUTE / 60)
    start_s = time.monotonic()
    with contextlib.closing(Client(node.port)) as client:
        for number in range(reports):
            step("reporting", number / reports)
            rid = uuid4()
            for suffix in ("start", "0") if with_start else ("0",):
                client.send("GET", f"/v1/ping/jobs/{number % CHECKS:04}/{suffix}?rid={rid}")
                status, body = client.receive()
                if status != 200:
                    raise AssertionError(f"the node did not take a ping: {status} {body!r}")
            time.sleep(max(start_s + (number + 1) * 60 / PER_MINUTE - time.monotonic(), 0))
    return reports
