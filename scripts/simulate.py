"""Simulate whole clusters in virtual time: small ones with random faults, or large ones in a given scenario.

Every node runs the real code, except for sockets, clocks and disks. A seed is the number from which all
random choices follow. The same seed always gives the same events.

Without --scenario each seed is a small cluster with its own faults. The output says whether the cluster kept
all promises (docs/contributing/testing.md). --nodes, --records, --seconds and --loss replace the random
choices, and --churn 3 makes crashes and restarts three times as likely.

With --scenario one large cluster starts, settles and is measured (docs/reference/performance.md):

\b
  steady       clients post, and nothing else happens
  crash        3 of 10 nodes are killed at the same moment; then a client posts
  origin-dies  a node is killed while it sends a new record, --records times
  partition    the cluster is cut into halves for --seconds while clients post to both
  churn        nodes are killed and replaced while clients post; --churn is the share per minute
  glomers      the task of Gossip Glomers: 25 nodes, links of 100 ms; --seconds adds a partition
  idle         nobody posts for --seconds, with --mesh-max 8; only the start uses --member-list [shared]

With --scenario, --nodes can be given several times. The result is a table with all sizes, or a picture
(--plot).

With --all, all simulations of tests/sim share the cores for --minutes. They begin at seeds that earlier
releases have not tried, or at --seed. The output says how far each came, and how to repeat a failure.

\b
Try it:
  python scripts/simulate.py --all
  python scripts/simulate.py --seeds 1000
  python scripts/simulate.py --seed 48 --trace
  python scripts/simulate.py --seeds 0-99 --nodes 12 --loss 0.2 --json
  python scripts/simulate.py --scenario steady --nodes 1000
  python scripts/simulate.py --scenario crash --nodes 64 --nodes 300 --link-ms 20 --json
  python scripts/simulate.py --scenario steady --nodes 10 --nodes 100 --nodes 1000 --plot scale.svg

\b
Exit codes:
  0  all promises were kept
  1  a promise was broken; the output names it
  2  wrong usage
  3  with --all: nothing failed, but the run was interrupted or too short for a simulation
"""

import json
import sys
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path
from time import perf_counter

import click

# Import the packages of this checkout, even if Dayfly is not installed.
sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from scripts.simulations.budget import first_new_seed, run_all
from scripts.simulations.plot import check_plot, draw
from scripts.simulations.seeds import again, run_seeds, show_summary, summary
from scripts.simulations.sweep import SCENARIOS, held, run_sweep, show_sweep
from tests.seeds import parse_seeds
from tests.sim.plan import SHAPES, Options
from tests.sim.scale import Setup
from tests.sim.scale_members import SHARED_FROM
from tests.sim.world import Violation

SEEDS_DEFAULT = "100"
MINUTES_DEFAULT = 30
# Without --scenario all stores are checked every second, so a larger cluster would take minutes.
DRAWN_NODES_MAX = 60

# Ten thousand nodes already take gigabytes; much more is probably a typo.
NODES_MAX = 20_000

# The share of nodes that `churn` replaces each minute.
CHURN_DEFAULT = 0.5


def _seeds(context: click.Context, parameter: click.Parameter, text: str | None) -> range | None:
    """Parse `COUNT` or `FROM-TO`, inclusive."""
    if text is None:
        return None
    try:
        found: range = parse_seeds(text)
    except ValueError:
        raise click.BadParameter(
            "write a number of seeds (100) or a range (0-99)", context, parameter
        ) from None
    if not found:
        raise click.BadParameter("the range is empty; write the smaller number first", context, parameter)
    return found


@click.command(help=__doc__, context_settings={"help_option_names": ["-h", "--help"]})
@click.option("--all", "everything", is_flag=True, help="Run all simulations within --minutes.")
@click.option(
    "--minutes", type=click.FloatRange(0, min_open=True), help=f"The time for --all [{MINUTES_DEFAULT}]."
)
@click.option("--seed", type=click.IntRange(0), help="Run only this seed. With --scenario the default is 0.")
@click.option("--seeds", callback=_seeds, metavar="COUNT|FROM-TO", help=f"Default: {SEEDS_DEFAULT}.")
@click.option(
    "--scenario", type=click.Choice(list(SCENARIOS)), help="Measure a large cluster in this scenario."
)
@click.option(
    "--nodes",
    type=click.IntRange(2, NODES_MAX),
    multiple=True,
    help=f"Nodes: up to {DRAWN_NODES_MAX} without --scenario. With it [100], several times.",
)
@click.option(
    "--records",
    type=click.IntRange(1),
    help="Number of records to post. For origin-dies: number of nodes to kill.",
)
@click.option(
    "--origins", type=click.IntRange(1), help="With --scenario: number of nodes to which clients post [1]."
)
@click.option(
    "--seconds",
    type=click.FloatRange(1),
    help="How long faults happen, in virtual seconds. With --scenario: how long clients post.",
)
@click.option(
    "--loss", type=click.FloatRange(0, 0.9), help="Share of all messages that are lost, such as 0.2."
)
@click.option("--shape", type=click.Choice([*SHAPES, "any"]), help="Who can reach whom; any is never a mesh.")
@click.option("--churn", type=click.FloatRange(0), help="How often nodes crash or are replaced; see above.")
@click.option(
    "--link-ms",
    type=click.FloatRange(0.001, 10_000),
    help="With --scenario: average delay of a link, in ms [1].",
)
@click.option(
    "--member-list",
    type=click.Choice(["gossiped", "shared"]),
    help="With --scenario: nodes send each other member lists, as in reality, or all share one list "
    f"[gossiped below {SHARED_FROM} nodes].",
)
@click.option(
    "--plot",
    type=click.Path(path_type=Path, dir_okay=False),
    help="With --scenario: save a diagram as .svg or .png.",
)
@click.option("--trace", is_flag=True, help="Print every event on standard error.")
@click.option(
    "--json",
    "as_json",
    is_flag=True,
    help="Print NDJSON: one line for each seed and one for the total, or one line for each size.",
)
def simulate(
    everything: bool,
    minutes: float | None,
    seed: int | None,
    seeds: range | None,
    scenario: str | None,
    nodes: tuple[int, ...],
    records: int | None,
    origins: int | None,
    seconds: float | None,
    loss: float | None,
    churn: float | None,
    shape: str | None,
    link_ms: float | None,
    member_list: str | None,
    plot: Path | None,
    trace: bool,
    as_json: bool,
) -> None:
    if everything:
        given = click.get_current_context().params
        others = [value for name, value in given.items() if name not in ("everything", "minutes", "seed")]
        if any(value is not None and value is not False and value != () for value in others):
            raise click.UsageError("--all works only with --minutes and --seed")
        if find_spec("pytest") is None:
            raise click.UsageError("--all needs the test tools; ./scripts/test installs them")
        sys.exit(run_all(60 * (minutes or MINUTES_DEFAULT), first_new_seed() if seed is None else seed))
    if minutes is not None:
        raise click.UsageError("--minutes works only with --all")
    if seed is not None and seeds is not None:
        raise click.UsageError("use either --seed or --seeds, not both")
    if scenario is None:
        only = {"--origins": origins, "--link-ms": link_ms, "--member-list": member_list, "--plot": plot}
        for name in (name for name, value in only.items() if value is not None):
            raise click.UsageError(f"{name} works only with --scenario")
        if len(nodes) > 1:
            raise click.UsageError("--nodes can be repeated only with --scenario")
        if nodes and nodes[0] > DRAWN_NODES_MAX:
            raise click.UsageError(f"more than {DRAWN_NODES_MAX} nodes are possible only with --scenario")
        chosen = range(seed, seed + 1) if seed is not None else seeds or range(int(SEEDS_DEFAULT))
        options = Options(nodes[0] if nodes else None, records, seconds, loss, churn, shape=shape)
        _seeds_in_turn(chosen, options, trace=trace, as_json=as_json)
        return
    if seeds is not None:
        raise click.UsageError("--scenario runs only one seed; use --seed instead of --seeds")
    check_plot(plot)
    usual = SCENARIOS[scenario]
    setup = Setup(
        records=records or usual.records,
        seconds=seconds or usual.seconds,
        origins=origins or 1,
        loss=loss or 0.0,
        churn=CHURN_DEFAULT if churn is None else churn,
        link_ms=link_ms or usual.link_ms,
        seed=seed or 0,
        mesh=usual.mesh,
        shared=usual.shared if member_list is None else member_list == "shared",
    )
    _sizes_in_turn(scenario, setup, nodes or (usual.nodes,), plot, trace=trace, as_json=as_json)


def _seeds_in_turn(chosen: range, options: Options, *, trace: bool, as_json: bool) -> None:
    started_s = perf_counter()
    reports = run_seeds(chosen, options, trace=trace, as_json=as_json)
    figures = summary(reports, perf_counter() - started_s)
    failed = [r.seed for r in reports if r.failure]
    if as_json:
        click.echo(json.dumps(figures | {"failed": failed}))
    else:
        show_summary(figures)
        if len(reports) == 1:
            click.echo(f"hash {reports[0].hash}")
    if failed:
        click.echo(f"failed: {', '.join(map(str, failed))}", err=True)
        click.echo(f"to repeat it: python scripts/simulate.py {again(failed[0], options)} --trace", err=True)
        sys.exit(1)


def _sizes_in_turn(
    scenario: str, setup: Setup, nodes: tuple[int, ...], plot: Path | None, *, trace: bool, as_json: bool
) -> None:
    try:
        setups = [replace(setup, nodes=count) for count in nodes]
        done = run_sweep(scenario, setups, trace=trace, as_json=as_json)
    except Violation as violation:
        click.echo(f"failed: {violation}", err=True)
        sys.exit(1)
    if not as_json:
        show_sweep(scenario, done)
    if plot is not None:
        draw(plot, f"{scenario}, links with a delay of {setup.link_ms:g} ms", done)
    failed = [f"{figures['nodes']:,.0f}" for figures in done if not held(figures)]
    if failed:
        click.echo(
            f"failed: some records did not reach all nodes, in clusters of {' and of '.join(failed)} nodes",
            err=True,
        )
        sys.exit(1)


if __name__ == "__main__":
    simulate(prog_name="simulate.py")
