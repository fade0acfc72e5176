"""The bench of slow, crowded and interrupted links."""

import shutil
from pathlib import Path
from typing import Any

import click

from scripts.benches.cli.namespaces import run_on_hosts
from scripts.benches.options import reported

bench = click.Group()


@bench.command()
@click.argument("names", nargs=-1, metavar="[SCENARIO]...")
@click.option(
    "--system",
    "systems",
    multiple=True,
    default=("dayfly", "nats"),
    show_default=True,
    type=click.Choice(["dayfly", "nats", "release", "to-release", "from-release"]),
    help="Can be given several times. `release` is the last one, on both sides or on one.",
)
@click.option("--jobs", default=8, show_default=True, type=click.IntRange(1), help="Runs side by side.")
@click.option(
    "--keep",
    type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
    help="Leave the nodes' logs and data in this folder.",
)
@reported
def links(
    names: tuple[str, ...], systems: tuple[str, ...], jobs: int, keep: Path | None, **report: Any
) -> None:
    """Measure nodes behind a thin link. This needs root.

    "256/150/1" means 256 kbit/s each way, a round trip of 150 ms and a queue of 1 s. Bytes are IP bytes in
    both directions. A time of 400 s means that the bench gave up. By default, all scenarios run:

    \b
      metered[-sites|-port]       idle, then one post a second
      burst[-noise|-sites|-port]  batches, then an urgent post
      copy[-noise]                a new node copies 20,000 records
      satellite[-noise]           the same on a long link
      upload-3, upload-6          idle beside another program's upload
      far                         a round trip of 3 s
      windows[-noise]             a catch-up in windows of 30 s
      backlog[-noise]             a catch-up after one outage
      long-text, file             about 1 MB at 64 kbit/s
      plug[-far]                  a pulled plug, on a LAN or far away

    `noise` has random texts in place of JSON. `sites` has three nodes on each side, and `port` lets their
    connections cross the link to only one node.
    """
    # These need the packages for tests.
    from scripts.benches.links.runs import tables
    from scripts.benches.links.scenarios import SCENARIOS

    for name in names:
        if name not in SCENARIOS:
            raise click.UsageError(f"there is no scenario {name!r}; choose from {', '.join(SCENARIOS)}")
    if "nats" in systems and not shutil.which("nats-server"):
        raise click.UsageError("there is no nats-server; install it, or pass --system dayfly")
    chosen = names or list(SCENARIOS)
    for title, cases in tables(chosen, systems, rounds=report["rounds"], jobs=jobs, keep=keep):
        run_on_hosts(title, cases, **report)
