"""The subcommands that measure a busy day. Their parts are in scripts/benches/day."""

import shutil
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import click

from scripts.benches.day.records import SHAPES
from scripts.benches.options import beside_release, reported
from scripts.benches.report import Case, in_stages, run_cases

# The parts, each with its default number of records.
PARTS = {"memory": 300_000, "cpu": 100_000, "restart": 1_000_000, "slow-disk": 100_000, "large": 10_000_000}

bench = click.Group()


@bench.command()
@click.option("--only", multiple=True, type=click.Choice(list(PARTS)), help="Can be given several times.")
@click.option(
    "--shape",
    "shapes",
    multiple=True,
    type=click.Choice(list(SHAPES)),
    help="The texts for memory, cpu and slow-disk. Can be given several times.",
)
@click.option("--records", type=click.IntRange(100, 15_000_000), help="Instead of each part's default.")
@beside_release
@click.option("--others", is_flag=True, help="Also measure the memory of Redis and JetStream.")
@reported
def day(
    only: tuple[str, ...],
    shapes: tuple[str, ...],
    records: int | None,
    release: str,
    others: bool,
    **report: Any,
) -> None:
    """Measure nodes that hold more records than their --record-memory.

    \b
    memory     the memory and the disk for one further record
    cpu        posts and whole listings, below and above --record-memory
    restart    a start with a million records
    slow-disk  a whole listing while each read takes 10 ms; needs strace
    large      ten million records, and a tenth: catch-up, failover, restart

    The part `large` needs 5 GB of memory, and 8 GB in the temporary folder, which must be on a disk. It
    prints its figures to stderr as it goes.
    """
    parts = only or PARTS
    programs = ["redis-server", "nats-server"] if others else []
    if "slow-disk" in parts:
        programs.append("strace")
    for program in programs:
        if shutil.which(program) is None:
            raise click.UsageError(f"{program} is not installed; run .ci/install")
    for part in parts:
        compared = ("answers_s", "cpu_s") if part == "restart" else ()
        for title, cases in _tables(part, shapes, records or PARTS[part], release, others=others):
            run_cases(f"day, {title}", cases, compared=compared, **report)


@bench.command()
@click.option("--records", default=300_000, show_default=True, type=click.IntRange(100, 2_000_000))
@click.option(
    "--subscribers",
    default=100,
    show_default=True,
    type=click.IntRange(1, 400),
    help="The number of long polls, and of streams.",
)
@click.option(
    "--seconds", default=12, show_default=True, type=click.IntRange(1), help="For each of the six stages."
)
@click.option("--together", is_flag=True, help="Run only the last stage, with all loads together.")
@beside_release
@reported
def mixed(records: int, subscribers: int, seconds: int, together: bool, release: str, **report: Any) -> None:
    """Measure readers and writers on one closed node, alone and together.

    \b
    posts    ten clients each post up to ten texts a second
    lists    one client reads /listAllRecentData again and again
    pages    eight clients each read a rare prefix twice a second
    polls    long polls wait for a record that comes once a second
    streams  streams do the same

    Each ratio compares the median time together with that alone. The measurement fails if a request is
    refused or a reader misses a record.
    """
    from scripts.benches.day.mixed import measure_mixed  # It needs the packages for tests.

    measure = partial(measure_mixed, records, subscribers, seconds, alone=not together)
    cases = [Case(release, partial(measure, release=release))] if release else []
    compared = ("pages_together_p50_ms", "posts_together_p99_ms") if release else ()
    run_cases("mixed", [*cases, Case("closed", measure)], compared=compared, **report)


@bench.command()
@click.option("--records", default=300_000, show_default=True, type=click.IntRange(100, 15_000_000))
@click.option("--only", type=click.Choice(["values", "logs"]), help="Measure only one of the two stores.")
@click.option("--sensors", default=26, show_default=True, type=click.IntRange(2))
@click.option(
    "--journals",
    type=click.Path(file_okay=False, path_type=Path),
    help="Keep the stores' journals in this folder, and reuse them. Their records expire after four hours.",
)
@beside_release
@reported
def reads(
    records: int, only: str | None, sensors: int, journals: Path | None, release: str, **report: Any
) -> None:
    """Measure a node's CPU time for reads of a whole day, which it has loaded from its disk.

    \b
    values  the dashboard's first page, a plot, and posts of further values
    logs    searches for a rare and a common word, and a whole listing

    With --release, the nodes take turns at each request, and must give the same answer.
    """
    from scripts.benches.day.reads import run_reads  # It needs the packages for tests.

    for kind in [only] if only else ["values", "logs"]:
        run_reads(f"values-{sensors}" if kind == "values" else kind, records, journals, release, **report)


def _tables(
    part: str, shapes: Sequence[str], records: int, release: str, *, others: bool
) -> Iterator[tuple[str, list[Case]]]:
    """Yield the title and the cases of each table of a part."""
    # These modules need the packages for tests.
    from scripts.benches.day import cpu, large, memory, slow_disk
    from scripts.benches.restart import measure_restart

    chosen = {name: SHAPES[name] for name in shapes or (SHAPES if part == "memory" else ("150B", "10KB"))}
    codes = [release, ""] if release else [""]
    if part == "memory":
        for name, shape in chosen.items():
            yield f"memory, {name}", memory.memory_cases(shape, records, release, others=others)
    elif part == "cpu":
        yield part, [Case(name, partial(cpu.measure_cpu, chosen[name], records, release)) for name in chosen]
    elif part == "restart":
        yield part, [Case(code or "dayfly", partial(measure_restart, records, code)) for code in codes]
    elif part == "slow-disk":
        measure = slow_disk.measure_slow_disk
        yield part, [Case(name, partial(measure, chosen[name], records)) for name in chosen]
    else:
        # An earlier release holds all records in memory, so it gets only the tenth.
        cases = []
        for code, size in [*((code, records // 10) for code in codes), ("", records)]:
            cases.append(in_stages(f"{code or 'dayfly'}, {size:,}", partial(large.large_stages, size, code)))
        yield part, cases
