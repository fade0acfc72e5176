"""Measure real node processes on this machine.

Each subcommand but `reconcile` starts its own nodes. The result is a table with one column for each case, or
with --json NDJSON: one line for each round, then one with the medians of each case.

With --rounds the cases are interleaved, and the table shows median, minimum and maximum. Distrust a round
whose `machine_others_percent` is more than a few.

\b
Exit codes:
  0  the measurement is complete
  1  the measurement failed, as the error says
  2  wrong usage, or not Linux (the measurements read /proc)
  3  this machine does not allow the measurement

\b
Try it:
  python scripts/bench.py latency --nodes 3 --posts 50
  python scripts/bench.py idle --seconds 30
  python scripts/bench.py http --rounds 3
  python scripts/bench.py throughput --nodes 1 --durable

docs/reference/performance.md has the methods and the current figures.
"""

import shutil
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import click

# Import the packages of this checkout, even if Dayfly is not installed.
sys.path.insert(0, str(Path(__file__).resolve().parent.parent))


from scripts.benches.catchup import measure_catchup
from scripts.benches.command import measure_commands
from scripts.benches.empty_node import empty_node_cases
from scripts.benches.fanout import measure_fanout
from scripts.benches.files import measure_race, runners
from scripts.benches.idle import measure_idle, measure_start
from scripts.benches.large_file import measure_broadcast, measure_large_file
from scripts.benches.latency import (
    LATENCY_COMPARED,
    Rig,
    measure_latency,
    start_dayfly,
    start_mesh,
    start_nats,
)
from scripts.benches.memory import measure_memory
from scripts.benches.namespace import NotPermitted, enter, inside, restart_inside
from scripts.benches.ntfy import allow_open_files
from scripts.benches.options import in_seconds, journaled, keyed, reported, several
from scripts.benches.posts import POSTS_COMPARED, measure_bare, measure_node, measure_token
from scripts.benches.receipts import measure_receipts
from scripts.benches.reconcile import RECONCILE_CASES, measure_reconcile
from scripts.benches.report import Case, run_cases
from scripts.benches.resume import measure_resume, measure_situations
from scripts.benches.streams import FORMS, STREAMS_COMPARED, stream_cases
from scripts.benches.throughput import BATCH_RECORDS, THROUGHPUT_COMPARED, measure_throughput
from tests.hosts import namespaces

EXIT_NOT_PERMITTED = 3
FAULTS = ("killed", "frozen", "black-holed", "cut")
FAILOVER_SYSTEMS = ("dayfly", "nats", "nats-pings", "jetstream")
NTFY_ROWS = ("publish", "subscribers", "poll", "subscriber-growth", "record-growth")


@click.group(help=__doc__, context_settings={"help_option_names": ["-h", "--help"]})
def bench() -> None:
    if not Path("/proc/net/dev").exists():
        raise click.UsageError("this script needs Linux, because it reads /proc")


def run_on_hosts(name: str, cases: list[Case], **report: Any) -> None:
    """Run cases that may need network namespaces."""
    try:
        run_cases(name, cases, **report)
    except namespaces.NotPermitted as reason:
        click.echo(f"bench: {reason}", err=True)
        sys.exit(EXIT_NOT_PERMITTED)


@bench.command()
@click.option("--nodes", "count", default=3, show_default=True, type=click.IntRange(2))
@click.option("--posts", default=100, show_default=True, type=click.IntRange(1))
@click.option(
    "--interval", default="100ms", show_default=True, callback=in_seconds, help="Average pause between posts."
)
@click.option("--origins", default=1, show_default=True, type=click.IntRange(1), help="Nodes that get posts.")
@click.option("--nats", is_flag=True, help="Also measure NATS. This needs nats-server.")
@click.option("--receipts", is_flag=True, help="Instead, time the POST with and without ?wait=all.")
@keyed
@reported
def latency(
    count: int,
    posts: int,
    interval: float,
    origins: int,
    nats: bool,
    receipts: bool,
    key: bool,
    **report: Any,
) -> None:
    """Measure how fast a record reaches the subscribers of all nodes.

    Records are posted one at a time. The ratios compare with a bare mesh in Python, which only writes each
    record to all its peers. CPU time and bytes are for one record and one node. This needs `ss` (iproute2).
    """
    if receipts:
        if nats or key or origins > 1:
            raise click.UsageError("--receipts does not work with --nats, --key or --origins")
        measure = partial(measure_receipts, count, posts, interval)
        run_cases("receipts", [Case(f"{count} nodes", measure)], **report)
        return
    for program in ["ss", "nats-server"] if nats else ["ss"]:
        if shutil.which(program) is None:
            raise click.UsageError(f"{program} is not installed")
    systems: dict[str, Callable[..., Rig]] = {"bare mesh": start_mesh, "dayfly": start_dayfly}
    systems |= {"dayfly, encrypted": partial(start_dayfly, encrypted=True)} if key else {}
    systems |= {"NATS": start_nats} if nats else {}
    if origins * interval > 5:
        raise click.UsageError(
            "nodes close connections that are idle for long; lower --interval or --origins"
        )
    cases = [
        Case(n, partial(measure_latency, s, count, posts, interval, origins)) for n, s in systems.items()
    ]
    run_cases(f"latency, {count} nodes", cases, compared=LATENCY_COMPARED, **report)


@bench.command()
@several("--nodes", "counts", (3,), click.IntRange(1))
@click.option("--records", default=100_000, show_default=True, type=click.IntRange(1))
@click.option(
    "--batch",
    default=BATCH_RECORDS,
    show_default=True,
    type=click.IntRange(1, 10_000),
    help="Records in a request.",
)
@journaled
@keyed
@reported
def throughput(
    counts: tuple[int, ...], records: int, batch: int, durable: bool, key: bool, **report: Any
) -> None:
    """Measure how many records a second a cluster takes.

    Records are posted to one node, in NDJSON batches. The time ends when the last node holds all of them.
    """
    cases: list[Case] = []
    for count in counts:
        measure = partial(measure_throughput, count, records, batch)
        cases.append(Case(f"{count} nodes", measure))
        if durable:
            cases.append(Case(f"{count} nodes, --data-dir", partial(measure, durable=True)))
        if key:
            keyed_measure = partial(measure, encrypted=True)
            cases.append(Case(f"{count} nodes, encrypted", keyed_measure))
    run_cases("throughput", cases, compared=THROUGHPUT_COMPARED if key else (), **report)


@bench.command()
@several("--records", "sizes", (100_000,), click.IntRange(1))
@reported
def catchup(sizes: tuple[int, ...], **report: Any) -> None:
    """Measure how fast a new node gets all records.

    It gets them from another node. This also measures how much that delays the other node's clients.
    """
    cases = [Case(f"{size:,} records", partial(measure_catchup, size)) for size in sizes]
    run_cases("catchup", cases, **report)


@bench.command()
@click.option("--nodes", default=2, show_default=True, type=click.IntRange(2))
@several("--records", "sizes", (1_000, 100_000), click.IntRange(0))
@click.option("--seconds", default=30.0, show_default=True, type=click.FloatRange(1))
@click.option("--members", is_flag=True, help="Watched machines, with a key and data directories.")
@reported
def idle(nodes: int, sizes: tuple[int, ...], seconds: float, members: bool, **report: Any) -> None:
    """Measure nodes that have nothing to do.

    All nodes hold the same records. The figures are traffic, CPU time and memory. This needs a network
    namespace: run it as root, or on a system where users may create one.
    """
    if not inside():
        try:
            restart_inside()
        except NotPermitted as error:
            click.echo(f"bench: {error}", err=True)
            sys.exit(EXIT_NOT_PERMITTED)
    enter()
    measure = partial(measure_idle, nodes, members=members)
    cases = [Case(f"{size:,} records", partial(measure, size, seconds)) for size in sizes]
    run_cases("idle", cases, **report)


@bench.command()
@click.option("--connections", default=64, show_default=True, type=click.IntRange(1, 64))
@click.option("--posts", default=10_000, show_default=True, type=click.IntRange(100, 200_000))
@journaled
@reported
def http(connections: int, posts: int, durable: bool, **report: Any) -> None:
    """Measure the CPU time of one POST /postNewData.

    The ratios compare with a bare server on trio in the same round. `hot` and `cold` are posts over a single
    connection: without a pause, and ten a second.
    """
    cases = [
        Case("bare trio", partial(measure_bare, connections, posts)),
        Case("node, alone", partial(measure_node, 1, connections, posts)),
        Case("node, 2 peers", partial(measure_node, 3, connections, posts)),
    ]
    if durable:
        measure = partial(measure_node, 3, connections, posts, data_dir=True)
        cases.append(Case("node, 2 peers, --data-dir", measure))
    run_cases("http", cases, compared=POSTS_COMPARED, **report)


@bench.command()
@click.option("--posts", default=20_000, show_default=True, type=click.IntRange(500, 200_000))
@reported
def token(posts: int, **report: Any) -> None:
    """Measure the CPU time of a post with a named token, relative to one on an open node."""
    run_cases("token", [Case("dayfly", partial(measure_token, posts))], **report)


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

    cases = [Case(f"{size:,} records", partial(measure_restart, size)) for size in sizes]
    run_cases("restart", cases, compared=("answers_s", "cpu_s"), **report)


@bench.command()
@click.option("--against", type=click.Path(path_type=Path), help="A checkout of an older release.")
@click.option("--turns", default=7, show_default=True, type=click.IntRange(1), help="Runs of each command.")
@reported
def commands(against: Path | None, turns: int, **report: Any) -> None:
    """Measure the CPU time of the commands that cron runs."""
    if against and not (against / "node" / "__main__.py").exists():
        raise click.UsageError(f"{against} is not a checkout of Dayfly")
    case = Case("dayfly", partial(measure_commands, against, turns))
    run_cases("commands", [case], **report)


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
@click.option("--hosts", default=5, show_default=True, type=click.IntRange(2, 64))
@click.option(
    "--uplink", default=25, show_default=True, type=click.IntRange(1), help="Of each host, in MB/s."
)
@click.option("--mib", default=256, show_default=True, type=click.IntRange(1), help="Size of the file.")
@click.option("--only", multiple=True, type=click.Choice(list(runners())), help="Can be given several times.")
@reported
def files(hosts: int, uplink: int, mib: int, only: tuple[str, ...], **report: Any) -> None:
    """Measure how fast a file reaches all hosts. This needs root.

    Dayfly runs beside libtorrent, nginx with one curl for each host, and rsync from host to host.
    `last_fu` is 1 if all hosts have the file as soon as the first could have sent it once. If the machine is
    more than 80 % busy, the figure says nothing.
    """
    cases: list[Case] = []
    for name in only or runners():
        if runner := runners()[name]:
            cases.append(Case(name, partial(measure_race, runner, hosts, uplink, mib)))
        elif only:
            raise click.UsageError(f"{name} is not installed")
        else:
            click.echo(f"bench: {name} is not installed, so it is left out", err=True)
    run_on_hosts("files", cases, compared=("last_s",), **report)


@bench.command()
@click.option("--mib", default=4096, show_default=True, type=click.IntRange(1), help="Size of the file.")
@click.option("--rate", default="20MB", show_default=True, help="The --file-rate of each node.")
@click.option("--durable", is_flag=True, help="Give each node a data directory.")
@reported
def large_file(mib: int, rate: str, durable: bool, **report: Any) -> None:
    """Measure what a very large file costs five nodes.

    The figures are their memory, and how much longer a post takes. The disk must hold the file six times.
    """
    case = Case(f"{mib} MiB", partial(measure_large_file, mib, rate, durable))
    run_cases("large-file", [case], **report)


@bench.command()
@click.option(
    "--uplink", default=25, show_default=True, type=click.IntRange(1), help="Of the client, in MB/s."
)
@click.option("--mib", default=256, show_default=True, type=click.IntRange(2), help="Size of the file.")
@reported
def broadcast(uplink: int, mib: int, **report: Any) -> None:
    """Measure /broadcast to two readers, against the upload alone. This needs root."""
    cases = [
        Case(name, partial(measure_broadcast, uplink, mib, keeps))
        for name, keeps in (("kept", True), ("not kept", False))
    ]
    run_on_hosts("broadcast", cases, **report)


@bench.command()
@several("--files", "counts", (2_000,), click.IntRange(0, 50_000))
@click.option("--mib", default=512, show_default=True, type=click.IntRange(0), help="Of the large file.")
@reported
def folder(counts: tuple[int, ...], mib: int, **report: Any) -> None:
    """Measure how fast a folder reaches a second node. This needs syncthing and rsync.

    The cases are a folder of files of 4 KB, and one with a large file; 0 leaves a case out. The ratios are
    Dayfly's time, divided by the other program's. The disk must hold the folder four times.
    """
    from scripts.benches.folders import measure_folder

    for program in ("syncthing", "rsync"):
        if shutil.which(program) is None:
            raise click.UsageError(f"{program} is not installed; try `apt install {program}`")
    cases = [Case(f"{n:,} files", partial(measure_folder, n, 0)) for n in filter(None, counts)]
    if mib:
        cases.append(Case(f"{mib} MiB", partial(measure_folder, 0, mib)))
    if not cases:
        raise click.UsageError("--files 0 and --mib 0 leave nothing to measure")
    run_cases("folder", cases, **report)


@bench.command()
@several("--entries", "counts", (10_000, 100_000), click.IntRange(1_000, 100_000))
@reported
def folder_index(counts: tuple[int, ...], **report: Any) -> None:
    """Measure the CPU time of a folder's index, and the slowest /healthz meanwhile.

    There is a version for every ten entries. The largest index has 100,000 entries and 32 MiB.
    """
    from scripts.benches.folder_index import measure_index

    cases = [Case(f"{count:,} entries", partial(measure_index, count)) for count in counts]
    run_cases("folder-index", cases, compared=("cpu_s",), **report)


@bench.command()
@click.option("--records", default=1_000_000, show_default=True, type=click.IntRange(10_000, 2_000_000))
@reported
def reconcile(records: int, **report: Any) -> None:
    """Measure how two nodes find missing records.

    One of two nodes lacks some records. The figures are the traffic and the CPU time until both know which.
    No node is started: both run in this process.
    """
    cases = [Case(what, partial(measure_reconcile, records, what)) for what in RECONCILE_CASES]
    run_cases("reconcile", cases, **report)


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
@click.option("--release", default="", help="Compare with this wheel of tests/releases/code.")
@click.option("--others", is_flag=True, help="Also measure ntfy, NATS and a bare loop.")
@reported
def streams(form: str, count: int, records: int, release: str, others: bool, **report: Any) -> None:
    """Measure one record's way to many streams."""
    if not allow_open_files(count + 1000):
        raise click.UsageError(f"{count} streams need more open files; raise `ulimit -Hn`")
    cases = stream_cases(form, count, records, release, others=others)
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


@bench.command()
@click.option("--homes", default=8, show_default=True, type=click.IntRange(2, 63))
@click.option("--posts", default=20, show_default=True, type=click.IntRange(1))
@reported
def hub(homes: int, posts: int, **report: Any) -> None:
    """Measure posts between homes behind NAT. This needs root.

    The homes reach only a server. The ratios compare with the median from home to server in the same round.
    """
    from scripts.benches.hub import measure_hub  # needs the packages for tests

    run_on_hosts("hub", [Case(f"{homes} homes", partial(measure_hub, homes, posts))], **report)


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


@bench.command()
@click.argument("name", type=click.Choice(["sharing", "takeover", "posts", "failover"]))
@reported
def videos(name: str, **report: Any) -> None:
    """Measure the jobs and the player of videos. This needs ffmpeg.

    \b
    sharing   20 videos on three nodes, against one node
    takeover  how long a job waits after its node was killed
    posts     posts beside a running encoder
    failover  a browser loses its node; needs root and Chromium
    """
    from scripts.benches.videos import VIDEO_CASES  # needs the packages for tests

    run_on_hosts("videos", [case for case in VIDEO_CASES if case.name == name], **report)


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
@click.option("--posts", default=5_000, show_default=True, type=click.IntRange(100))
@reported
def client(posts: int, **report: Any) -> None:
    """Measure the CPU time of a post through the Python client."""
    from scripts.benches.client import measure_client  # needs the packages for tests

    run_cases("client", [Case("dayfly", partial(measure_client, posts))], **report)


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
@click.option("--records", default=50_000, show_default=True, type=click.IntRange(1_000, 900_000))
@reported
def bridge(records: int, **report: Any) -> None:
    """Measure the bridge to NATS beside a bare publisher. This needs nats-server."""
    from scripts.benches.bridge import bridge_cases  # needs the packages for tests

    if shutil.which("nats-server") is None:
        raise click.UsageError("nats-server is not installed")
    run_cases("bridge", bridge_cases(records), compared=["records_per_s", "cpu_us"], **report)


if __name__ == "__main__":
    bench(prog_name="bench.py")
