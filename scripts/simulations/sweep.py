"""Simulate a scenario, such as the crash of many nodes, with one or several cluster sizes, and show the
results side by side."""

import gc
import json
import resource
from collections.abc import Callable
from dataclasses import dataclass
from time import perf_counter

import click
from rich import box
from rich.console import Console
from rich.table import Table

from scripts.simulations.show import progress_bar, show_line
from tests.sim.glomers import GlomersReport, glomers
from tests.sim.scale import Cluster, Setup
from tests.sim.scale_idle import IdleReport, idle
from tests.sim.scale_kills import origin_dies
from tests.sim.scale_report import KillReport, Report
from tests.sim.scale_scenarios import churn, crash, partition, steady
from tests.sim.world import Violation


@dataclass(frozen=True, slots=True)
class Scenario:
    """A scenario and its defaults."""

    run: Callable[[Cluster], Report | KillReport | GlomersReport | IdleReport]
    records: int
    seconds: float
    nodes: int = 100
    link_ms: float = 1.0
    shared: bool | None = None  # see `Setup.shared`
    mesh: tuple[int, int] = Setup().mesh


SCENARIOS = {
    "steady": Scenario(steady, 100, 5.0),
    "crash": Scenario(crash, 50, 5.0),
    "origin-dies": Scenario(origin_dies, 100, 0.0),
    "partition": Scenario(partition, 50, 30.0),
    "churn": Scenario(churn, 100, 20.0),
    "glomers": Scenario(glomers, 2_000, 0.0, 25, 100.0),
    # A start would take minutes if it led through a large full mesh.
    "idle": Scenario(idle, 0, 5.0, shared=True, mesh=(8, 6)),
}

# The table's rows and their labels. The JSON has all figures.
_ROWS = {
    "delivery_percent": "delivered, %",
    "kills": "origins killed",
    "power_losses": "  by power loss (peers get no reset)",
    "seen": "  a survivor had the record",
    "incomplete": "  but not all survivors within 1 s",
    "later_p50_ms": "latency p50, ms",
    "later_p90_ms": "latency p90, ms",
    "later_p99_ms": "latency p99, ms",
    "later_max_ms": "latency max, ms",
    "later_last_p50_ms": "last node, median record, ms",
    "later_flood_last_ms": "  by flooding, mean, ms",
    "later_last_max_ms": "last node, slowest record, ms",
    "first_max_ms": "  an origin's first record, ms",
    "later_last_hop_mean": "hops to the last node, mean",
    "later_flood_hop_mean": "  by flooding, mean",
    "later_last_hop_max": "hops to the last node, maximum",
    "later_flood_hop_max": "  by flooding, maximum",
    "later_redundancy": "redundant copies per delivery",
    "first_redundancy": "  an origin's first record",
    "later_announcements_per_copy": "announcements per copy",
    "later_bytes_per_copy": "bytes per copy",
    "messages_per_record": "messages for each record",
    "pings_per_record": "  and pings with their answers",
    "signs_of_life_per_record": "  and empty signs of life",
    "healed_s": "end of the cut until all complete, s",
    "late_s": "last post until all complete, s",
    "lost_with_origin": "records that only the killed node had",
    "links_min": "links per node, minimum",
    "links_median": "links per node, median",
    "links_max": "links per node, maximum",
    "islands": "separate parts of the cluster",
    "sync_rounds": "reconciliations",
    "sync_bytes": "reconciliation bytes",
    "messages_per_node_and_s": "messages per node and second",
    "bytes_per_node_and_s": "bytes per node and second, total",
    "settled_s": "s until all nodes are connected",
    "virtual_s": "virtual time, s",
    "events": "events",
    "wall_s": "real time, s",
    "memory_mib": "memory, MiB",
}


def run_sweep(name: str, setups: list[Setup], *, trace: bool, as_json: bool) -> list[dict[str, float]]:
    """Simulate each setup. A Violation is raised again with the setup in its message."""
    done: list[dict[str, float]] = []
    with progress_bar(counts=False) as progress:
        task = progress.add_task(name, total=1.0)
        for setup in setups:

            def say(what: str, part: float, nodes: int = setup.nodes) -> None:
                progress.update(task, description=f"{nodes:,} nodes: {what}", completed=part)

            try:
                figures = _run(name, Cluster(setup, say, show_line if trace else None))
            except Violation as violation:
                raise Violation(f"{name} with {setup}: {violation}") from violation
            done.append(figures)
            gc.collect()  # free the memory of this cluster before the next one starts
            if as_json:
                _echo(name, setup, figures)
    return done


def _run(name: str, cluster: Cluster) -> dict[str, float]:
    """The garbage collector is off: with thousands of nodes it takes long and frees little."""
    started_s = perf_counter()
    gc.disable()
    try:
        cluster.join()
        report = SCENARIOS[name].run(cluster)
    finally:
        gc.enable()
    return report.figures() | {"wall_s": perf_counter() - started_s, "memory_mib": _memory_mib()}


def held(figures: dict[str, float]) -> bool:
    """Return True if every node got every record within the time that Dayfly promises."""
    return figures.get("complete", 1) == 1 and figures.get("incomplete", 0) == 0


def show_sweep(name: str, done: list[dict[str, float]]) -> None:
    table = Table(title=name, title_justify="left", box=box.SIMPLE_HEAD, pad_edge=False)
    table.add_column("nodes", no_wrap=True)
    for figures in done:
        table.add_column(f"{figures['nodes']:,.0f}", justify="right")
    for figure, words in _ROWS.items():
        if any(figure in figures for figures in done):
            table.add_row(words, *(_cell(figures.get(figure)) for figures in done))
    Console().print(table)


def _cell(value: float | None) -> str:
    if value is None:
        return ""
    return f"{value:,.0f}" if value == int(value) or abs(value) >= 10_000 else f"{value:,.2f}"


def _echo(name: str, setup: Setup, figures: dict[str, float]) -> None:
    rounded = {figure: round(value, 4) for figure, value in figures.items()}
    click.echo(json.dumps({"scenario": name, "seed": setup.seed, "ok": held(figures)} | rounded))


def _memory_mib() -> float:
    """Peak RSS."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
