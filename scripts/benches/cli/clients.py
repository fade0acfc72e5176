"""The subcommands that measure clients, feeds and bridges."""

import shutil
import sys
from functools import partial
from pathlib import Path
from typing import Any

import click

from scripts.benches.backplane import BACKPLANE_COMPARED, backplane_cases
from scripts.benches.cli.namespaces import EXIT_NOT_PERMITTED, run_on_hosts
from scripts.benches.command import measure_commands
from scripts.benches.fanout import measure_fanout
from scripts.benches.ntfy import allow_open_files
from scripts.benches.options import also_closed, beside_release, reported, several
from scripts.benches.ordinary import measure_listing, measure_post_many, measure_post_sizes
from scripts.benches.report import Case, run_cases
from scripts.benches.resume import measure_resume, measure_situations
from scripts.benches.streams import FORMS, STREAMS_COMPARED, stream_cases
from scripts.benches.throughput import BATCH_RECORDS

FAULTS = ("killed", "frozen", "black-holed", "cut")
FAILOVER_SYSTEMS = ("dayfly", "nats", "nats-pings", "jetstream")
NTFY_ROWS = ("publish", "subscribers", "poll", "subscriber-growth", "record-growth")


bench = click.Group()


def _checkout(_context: click.Context, _parameter: click.Parameter, path: Path | None) -> Path | None:
    if path and not (path / "dayfly" / "__main__.py").exists():
        raise click.UsageError(f"{path} is not a checkout of Dayfly")
    return path


beside_checkout = click.option(
    "--against", type=click.Path(path_type=Path), callback=_checkout, help="A checkout of an older release."
)


@bench.command()
@beside_checkout
@click.option("--turns", default=7, show_default=True, type=click.IntRange(1), help="Runs of each command.")
@reported
def commands(against: Path | None, turns: int, **report: Any) -> None:
    """Measure the CPU time of the commands that cron runs."""
    case = Case("dayfly", partial(measure_commands, against, turns))
    run_cases("commands", [case], **report)


@bench.command()
@click.option("--posts", default=5_000, show_default=True, type=click.IntRange(100))
@reported
def client(posts: int, **report: Any) -> None:
    """Measure the CPU time of a post through the Python client."""
    from scripts.benches.client import measure_client  # needs the packages for tests

    run_cases("client", [Case("dayfly", partial(measure_client, posts))], **report)


@bench.command()
@several("--nodes", "counts", (1, 3), click.IntRange(1))
@click.option("--records", default=50_000, show_default=True, type=click.IntRange(1_000, 400_000))
@also_closed
@reported
def post_many(counts: tuple[int, ...], records: int, closed: bool, **report: Any) -> None:
    """Measure `post_many` beside `post` and raw batches."""
    cases: list[Case] = []
    for count in counts:
        measure = partial(measure_post_many, count, records)
        cases.append(Case(f"{count} with --data-dir", measure))
        if closed:
            cases.append(Case(f"{count}, closed", partial(measure, closed=True)))
    run_cases("post-many", cases, **report)


@bench.command()
@beside_checkout
@reported
def post_sizes(against: Path | None, **report: Any) -> None:
    """Measure large posts, and posts in several packets."""
    run_cases("post-sizes", [Case("dayfly", partial(measure_post_sizes, against))], **report)


@bench.command()
@beside_checkout
@click.option("--records", default=100_000, show_default=True, type=click.IntRange(1, 900_000))
@reported
def listing(against: Path | None, records: int, **report: Any) -> None:
    """Measure the CPU time of /listAllRecentData."""
    measure = partial(measure_listing, against, records)
    cases = [
        Case("memory", partial(measure, from_disk=False)),
        Case("disk", partial(measure, from_disk=True)),
    ]
    run_cases("listing", cases, **report)


@bench.command()
@reported
def jetstream(**report: Any) -> None:
    """Measure saved posts beside JetStream. This needs nats-server."""
    from scripts.benches.jetstream import LOADS, jetstream_cases  # needs the packages for tests

    if shutil.which("nats-server") is None:
        raise click.UsageError("nats-server is not installed; run .ci/install")
    run_cases("jetstream", jetstream_cases(), compared=list(LOADS), **report)


@bench.command()
@click.option(
    "--messages",
    default=300,
    show_default=True,
    type=click.IntRange(1, 5_000),
    help="For the latency. The rates take 10 and 100 times as many.",
)
@reported
def redis(messages: int, **report: Any) -> None:
    """Measure the Redis port of open and closed nodes beside Redis. This needs redis-server."""
    if shutil.which("redis-server") is None:
        raise click.UsageError("redis-server is not installed; run .ci/install")
    run_cases("redis", backplane_cases(messages), compared=BACKPLANE_COMPARED, **report)


@bench.command()
@click.option("--fault", "faults", multiple=True, type=click.Choice(FAULTS), default=FAULTS)
@click.option(
    "--system", "systems", multiple=True, type=click.Choice(FAILOVER_SYSTEMS), default=FAILOVER_SYSTEMS
)
@click.option("--seconds", default=25, show_default=True, type=click.IntRange(1), help="Length of the fault.")
@reported
def failover(faults: tuple[str, ...], systems: tuple[str, ...], seconds: int, **report: Any) -> None:
    """Measure a client whose server fails, beside nats-py. This needs root and nats-server.

    The times are the longest gaps during the fault. One that equals --seconds means that nothing went on.
    Each case takes up to a minute. --fault and --system can be given several times.
    """
    from scripts.benches.failover import measure_failover  # needs the packages for tests

    if systems != ("dayfly",) and shutil.which("nats-server") is None:
        raise click.UsageError("nats-server is not installed; run .ci/install")
    for fault in faults:
        cases = [Case(system, partial(measure_failover, system, fault, seconds)) for system in systems]
        run_on_hosts(f"failover, {fault}", cases, **report)


@bench.command()
@several("--subscribers", "counts", (100,), click.IntRange(2))
@click.option("--records", default=20_000, show_default=True, type=click.IntRange(100, 900_000))
@click.option(
    "--single-records",
    default=1_000,
    show_default=True,
    type=click.IntRange(100),
    help="Records to post one by one.",
)
@reported
def fanout(counts: tuple[int, ...], records: int, single_records: int, **report: Any) -> None:
    """Measure delivery to many WebSocket subscribers.

    The figures are CPU time and duration of one delivery. Records come in batches of 1,000, except in the
    last case.
    """
    cases: list[Case] = []
    for count in counts:
        measure = partial(measure_fanout, count, records)
        cases += [
            Case(f"500 per message, {count}", partial(measure, 500, BATCH_RECORDS)),
            Case(f"1 per message, {count}", partial(measure, 1, BATCH_RECORDS)),
            Case(f"/websocket, {count}", partial(measure, 0, BATCH_RECORDS)),
            Case(f"posted one by one, {count}", partial(measure_fanout, count, single_records, 1, 1)),
        ]
    run_cases("fanout", cases, **report)


@bench.command()
@click.option("--form", default="sse", show_default=True, type=click.Choice(list(FORMS)))
@click.option("--streams", "count", default=1000, show_default=True, type=click.IntRange(1, 10_000))
@click.option("--records", default=9, show_default=True, type=click.IntRange(1))
@click.option("--own-topics", is_flag=True, help="Give each stream a topic of its own beside the shared one.")
@beside_release
@click.option("--others", is_flag=True, help="Also measure ntfy, NATS and a bare loop.")
@click.option("--https", is_flag=True, help="Also measure a node whose readers use HTTPS.")
@also_closed
@reported
def streams(
    form: str,
    count: int,
    records: int,
    own_topics: bool,
    release: str,
    others: bool,
    https: bool,
    closed: bool,
    **report: Any,
) -> None:
    """Measure one record's way to many streams."""
    if not allow_open_files(count + 1000):
        raise click.UsageError(f"{count} streams need more open files; raise `ulimit -Hn`")
    cases = stream_cases(
        form, count, records, release, others=others, https=https, closed=closed, own_topics=own_topics
    )
    run_cases("streams", cases, compared=STREAMS_COMPARED, **report)


@bench.command()
@click.option("--records", default=100_000, show_default=True, type=click.IntRange(1))
@click.option("--model", metavar="TRIALS", type=click.IntRange(1), help="Model rarer situations instead.")
@reported
def resume(records: int, model: int | None, **report: Any) -> None:
    """Count what a feed repeats after a failover."""
    if model:
        run_cases("resume", [Case("model", partial(measure_situations, model))], **report)
    else:
        run_cases("resume", [Case(f"{records:,} records", partial(measure_resume, records))], **report)


@bench.command(context_settings={"default_map": {"rounds": 3}})
@click.option("--only", multiple=True, type=click.Choice(NTFY_ROWS), help="Can be given several times.")
@click.option(
    "--requests",
    default=2_000,
    show_default=True,
    type=click.IntRange(20),
    help="Publishes in a case. Polls are half as many.",
)
@click.option("--subscribers", type=click.IntRange(10, 60_000), help="Instead of 3,000 and 10,000.")
@click.option("--records", type=click.IntRange(1_000, 900_000), help="Instead of 20,000 and 200,000.")
@reported
def ntfy(
    only: tuple[str, ...], requests: int, subscribers: int | None, records: int | None, **report: Any
) -> None:
    """Measure a node beside the real ntfy server. This needs ntfy.

    \b
    publish            a message with a title
    subscribers        the same, to one of 3,000 subscribers; their memory
    poll               10 messages among 20,000
    subscriber-growth  a node with 10,000 subscribers, against a tenth
    record-growth      a node with 200,000 records, against a tenth
    """
    from scripts.benches.ntfy import allow_open_files, ntfy_row  # needs the packages for tests
    from tests.api.apps.ntfy.original import PATH

    rows = only or NTFY_ROWS
    if not all(row.endswith("growth") for row in rows) and shutil.which("ntfy", path=PATH) is None:
        raise click.UsageError("ntfy is not installed; run .ci/install")
    sockets = subscribers or max({"subscriber-growth": 10_000, "subscribers": 3_000}.get(r, 0) for r in rows)
    if not allow_open_files(sockets + 100):
        click.echo(f"bench: `ulimit -Hn` is too low for {sockets:,} subscribers; use --subscribers", err=True)
        sys.exit(EXIT_NOT_PERMITTED)
    for row in rows:
        cases, compared = ntfy_row(row, requests, subscribers, records)
        run_cases(f"ntfy, {row}", cases, compared=compared, **report)


@bench.command()
@click.option("--records", default=50_000, show_default=True, type=click.IntRange(1_000, 900_000))
@reported
def bridge(records: int, **report: Any) -> None:
    """Measure the bridge to NATS beside a bare publisher. This needs nats-server."""
    from scripts.benches.bridge import bridge_cases  # needs the packages for tests

    if shutil.which("nats-server") is None:
        raise click.UsageError("nats-server is not installed")
    run_cases("bridge", bridge_cases(records), compared=["records_per_s", "cpu_us"], **report)
