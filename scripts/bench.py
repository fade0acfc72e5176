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

import sys
from pathlib import Path

import click

# Import the packages of this checkout, even if Dayfly is not installed.
sys.path.insert(0, str(Path(__file__).resolve().parent.parent))


from scripts.benches.cli import alerts, clients, cluster, day, files, links, node
from scripts.benches.cli.namespaces import EXIT_NOT_PERMITTED
from tests.releases.wheels import NoHistory


@click.group(
    cls=click.CommandCollection,
    sources=[subject.bench for subject in (alerts, clients, cluster, day, files, links, node)],
    help=__doc__,
    context_settings={"help_option_names": ["-h", "--help"]},
)
def bench() -> None:
    if not Path("/proc/net/dev").exists():
        raise click.UsageError("this script needs Linux, because it reads /proc")


if __name__ == "__main__":
    try:
        bench(prog_name="bench.py")
    except NoHistory as reason:
        click.echo(f"bench: {reason}", err=True)
        sys.exit(EXIT_NOT_PERMITTED)
