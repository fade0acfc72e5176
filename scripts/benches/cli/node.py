"""The subcommands that measure the start, the memory and the reads of a node."""

from functools import partial
from pathlib import Path
from typing import Any

import click

from scripts.benches.empty_node import empty_node_cases
from scripts.benches.idle import measure_start
from scripts.benches.memory import measure_memory
from scripts.benches.names import measure_names
from scripts.benches.options import reported, several
from scripts.benches.report import Case, run_cases

bench = click.Group()


@bench.command()
@reported
def start(**report: Any) -> None:
    """Measure the time from `dayfly up` until the node listens and answers."""
    run_cases("start", [Case("dayfly", measure_start)], **report)


@bench.command()
@several("--records", "sizes", (100_000, 1_000_000), click.IntRange(1, 1_000_000))
@reported
def restart(sizes: tuple[int, ...], **report: Any) -> None:
    """Measure the start of a node whose journal holds this many records of 150 bytes."""
    from scripts.benches.restart import measure_restart  # needs the packages for tests

    cases = [Case(f"{size:,} records", partial(measure_restart, size, "")) for size in sizes]
    run_cases("restart", cases, compared=("answers_s", "cpu_s"), **report)


@bench.command()
@several("--records", "sizes", (100_000, 1_000_000), click.IntRange(0, 1_000_000))
@reported
def memory(sizes: tuple[int, ...], **report: Any) -> None:
    """Measure the memory that records need.

    One node gets this number of records of 150 bytes. This also measures for how long the node's event loop
    was blocked while they arrived.
    """
    cases = [Case(f"{size:,} records", partial(measure_memory, size)) for size in sizes]
    run_cases("memory", cases, **report)


@bench.command()
@click.option(
    "--against",
    type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
    help="A checkout of an older release.",
)
@reported
def empty_node(against: Path | None, **report: Any) -> None:
    """Measure the memory of a node without records: with no settings, and after `dayfly init`."""
    with empty_node_cases(against) as cases:
        run_cases("empty-node", cases, compared=("rss_mb", "rss_init_mb"), **report)


@bench.command()
@click.option("--values", default=100_000, show_default=True, help="Values of the name on the large node.")
@click.option("--floors", default=40_000, show_default=True, help="Floors of other names on the large node.")
@reported
def names(values: int, floors: int, **report: Any) -> None:
    """Measure the CPU time of reading one name on a large store, as a ratio to that on a small one."""
    run_cases("names", [Case("dayfly", partial(measure_names, values, floors))], **report)
