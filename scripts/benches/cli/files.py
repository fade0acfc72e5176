"""The subcommands that measure files, folders and videos."""

import shutil
from functools import partial
from typing import Any

import click

from scripts.benches.cli.namespaces import run_on_hosts
from scripts.benches.files import RUNNERS, is_installed, measure_race
from scripts.benches.large_file import measure_broadcast, measure_large_file
from scripts.benches.options import also_closed, reported, several
from scripts.benches.ranges import RANGES_COMPARED, range_cases
from scripts.benches.report import Case, run_cases

bench = click.Group()


@bench.command()
@click.option("--hosts", default=5, show_default=True, type=click.IntRange(2, 64))
@click.option(
    "--uplink", default=25, show_default=True, type=click.IntRange(1), help="Of each host, in MB/s."
)
@click.option("--mib", default=256, show_default=True, type=click.IntRange(1), help="Size of the file.")
@click.option("--only", multiple=True, type=click.Choice(list(RUNNERS)), help="Can be given several times.")
@reported
def files(hosts: int, uplink: int, mib: int, only: tuple[str, ...], **report: Any) -> None:
    """Measure how fast a file reaches all hosts. This needs root.

    Dayfly runs beside libtorrent, nginx with one curl for each host, and rsync from host to host.
    `last_fu` is 1 if all hosts have the file as soon as the first could have sent it once. If the machine is
    more than 80 % busy, the figure says nothing.
    """
    cases: list[Case] = []
    for name in only or RUNNERS:
        if is_installed(name):
            cases.append(Case(name, partial(measure_race, RUNNERS[name], hosts, uplink, mib)))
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
@also_closed
@reported
def folder(counts: tuple[int, ...], mib: int, closed: bool, **report: Any) -> None:
    """Measure how fast a folder reaches a second node. This needs syncthing and rsync.

    The cases are a folder of files of 4 KB, and one with a large file; 0 leaves a case out. The ratios are
    Dayfly's time, divided by the other program's. The disk must hold the folder four times.
    """
    from scripts.benches.folders import measure_folder

    for program in ("syncthing", "rsync"):
        if shutil.which(program) is None:
            raise click.UsageError(f"{program} is not installed; try `apt install {program}`")
    cases = [Case(f"{n:,} files", partial(measure_folder, n, 0, closed=closed)) for n in filter(None, counts)]
    if mib:
        cases.append(Case(f"{mib} MiB", partial(measure_folder, 0, mib, closed=closed)))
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
@click.option("--ranges", "count", default=500, show_default=True, type=click.IntRange(1))
@reported
def ranges(count: int, **report: Any) -> None:
    """Measure how a node serves ranges of a file, as to a video player. This needs nginx.

    One client asks for one range of 1 MiB after the other, over HTTP and over HTTPS.
    """
    if shutil.which("nginx") is None:
        raise click.UsageError("nginx is not installed; run .ci/install")
    for scheme in ("HTTP", "HTTPS"):
        cases = range_cases(count, https=scheme == "HTTPS")
        run_cases(f"ranges, {scheme}", cases, compared=RANGES_COMPARED, **report)


@bench.command()
@click.argument("name", type=click.Choice(["backlog", "sharing", "takeover", "posts", "failover"]))
@click.option(
    "--videos",
    "count",
    default=20,
    show_default=True,
    type=click.IntRange(1),
    help="For backlog and sharing.",
)
@click.option("--posts", default=4_000, show_default=True, type=click.IntRange(200), help="For posts.")
@reported
def videos(name: str, count: int, posts: int, **report: Any) -> None:
    """Measure the jobs and the player of videos. This needs ffmpeg.

    \b
    backlog   videos on one node, against a loop of plain ffmpeg
    sharing   videos on three nodes, against one node
    takeover  how long a job waits after its node was killed
    posts     posts beside a running encoder
    failover  a browser loses its node; needs root and Chromium
    """
    from scripts.benches.videos import video_cases  # needs the packages for tests

    if shutil.which("ffmpeg") is None:
        raise click.UsageError("ffmpeg is not installed; run .ci/install")
    compared = ("all_s", "cpu_s") if name == "backlog" else ()
    run_on_hosts("videos", video_cases(name, count, posts), compared=compared, **report)
