"""The subcommands that measure values, checks and forwarding."""

import shutil
from functools import partial
from pathlib import Path
from typing import Any

import click

from scripts.benches.cli.namespaces import run_on_hosts
from scripts.benches.options import in_seconds, reported
from scripts.benches.report import Case, run_cases

bench = click.Group()


@bench.command()
@click.option("--names", default=1_000, show_default=True, type=click.IntRange(1, 10_000))
@click.option("--minutes", default=180, show_default=True, type=click.IntRange(62), help="Of virtual time.")
@reported
def renewals(names: int, minutes: int, **report: Any) -> None:
    """Measure the memory of names that report each minute, as bare plans and as checks."""
    from scripts.benches import series  # imports the whole node

    measure = partial(series.measure_renewals, names, minutes)
    cases = [
        Case(f"{names:,} plans", partial(measure, False)),
        Case(f"{names:,} checks", partial(measure, True)),
    ]
    run_cases("renewals", cases, compared=["above_idle_mb"], **report)


@bench.command()
@click.option("--checks", default=5_000, show_default=True, type=click.IntRange(10, 9_000))
@reported
def reports(checks: int, **report: Any) -> None:
    """Measure the CPU time of a report and of a first definition, with 10 checks and with many."""
    from scripts.benches.series import measure_reports  # imports the whole node

    case = Case(f"{checks:,} checks", partial(measure_reports, checks))
    run_cases("reports", [case], **report)


@bench.command()
@click.option(
    "--against",
    type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
    help="A checkout of an older release.",
)
@click.option("--round", "round_s", default="60s", show_default=True, callback=in_seconds, help="Duration.")
@reported
def runs(against: Path | None, round_s: float, **report: Any) -> None:
    """Measure the CPU time, traffic and disk bytes of a ping, and a registry with full histories."""
    from scripts.benches.runs import measure_full_registry, measure_pair, pairs_for  # imports the whole node

    cases = [Case(name, partial(measure_pair, pair, round_s)) for name, pair in pairs_for(against).items()]
    run_cases("runs", [*cases, Case("full registry", measure_full_registry)], **report)


@bench.command()
@click.option(
    "--against",
    type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
    help="A checkout of an older release.",
)
@click.option("--round", "round_s", default="15s", show_default=True, callback=in_seconds, help="Duration.")
@click.option(
    "--warm-up", default="12s", show_default=True, callback=in_seconds, help="After 150s, reports expire too."
)
@reported
def disk_writes(against: Path | None, round_s: float, warm_up: float, **report: Any) -> None:
    """Measure what a node writes to its disk for each of 1,000 reports a minute that a peer takes."""
    from scripts.benches.disk_writes import started_rig  # imports the whole node

    with started_rig(against) as rig:
        rig.post_for(warm_up)
        case = Case("dayfly", partial(rig.measure, round_s))
        run_cases("disk-writes", [case], **report)


@bench.command()
@click.option("--checks", default=5_000, show_default=True, type=click.IntRange(10, 9_000))
@click.option(
    "--code",
    type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
    help="A checkout of another release, to measure in place of this one.",
)
@reported
def definitions(checks: int, code: Path | None, **report: Any) -> None:
    """Measure what a node writes to its disk while many checks are defined, and a tenth as many."""
    from scripts.benches.disk_writes import measure_definitions  # imports the whole node

    counts = (checks // 10, checks)
    cases = [Case(f"{count:,} checks", partial(measure_definitions, count, code)) for count in counts]
    run_cases("definitions", cases, compared=["written_mb"], **report)


@bench.command()
@reported
def values(**report: Any) -> None:
    """Measure `get` of a value with 10 and with 10,000 older ones."""
    from scripts.benches.series import measure_get  # imports the whole node

    run_cases("values", [Case("dayfly", measure_get)], **report)


@bench.command()
@click.option("--only", type=click.Choice(["delivery", "cost"]))
@click.option("--alerts", default=30, show_default=True, type=click.IntRange(1), help="While all is well.")
@click.option(
    "--watch", default="35s", show_default=True, callback=in_seconds, help="How long to wait for repeats."
)
@click.option("--records", default=100_000, show_default=True, type=click.IntRange(1_000, 900_000))
@reported
def notify(only: str | None, alerts: int, watch: float, records: int, **report: Any) -> None:
    """Measure forwarding to a webhook. This needs root.

    \b
    delivery  time and copies, with and without faults; needs Alertmanager
    cost      a post with a destination; an alert in a large store
    """
    from scripts.benches import notify as forwarding  # needs the packages for tests

    if only != "cost" and shutil.which(forwarding.ALERTMANAGER) is None:
        raise click.UsageError(f"{forwarding.ALERTMANAGER} is not installed; run .ci/install")
    if only != "delivery":
        case = Case("dayfly", partial(forwarding.measure_cost, alerts, records))
        run_on_hosts("notify, cost", [case], **report)
    if only != "cost":
        cases = forwarding.delivery_cases(alerts, watch)
        run_on_hosts("notify, delivery", cases, compared=forwarding.DELIVERY_COMPARED, **report)
