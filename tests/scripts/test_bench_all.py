"""Run every bench in a tiny form before a release, so that none breaks unnoticed."""

import math
import os
import re

import click
import pytest

from scripts.bench import bench as all_benches
from tests.scripts.benchmarks import ROOT, bench, medians

TINY_FORMS = (
    "bridge --records=1000",
    "broadcast --mib=2",
    "catchup --records=100",
    "client --posts=100",
    "commands --turns=1",
    "day --only=memory --only=cpu --only=restart --only=large --shape=150B --records=1000",
    # These records must not fit into the node's memory.
    "day --only=slow-disk --shape=10KB --records=1500",
    "definitions --checks=50",
    # A peer may wait some seconds before it writes.
    "disk-writes --warm-up=1s --round=8s",
    "empty-node",
    "failover --fault=killed --system=dayfly --system=nats --seconds=1",
    "fanout --subscribers=2 --records=100 --single-records=100",
    # Without --only, a program that is not installed would be left out.
    "files --hosts=2 --mib=2 --only=dayfly --only=libtorrent --only=nginx --only=rsync",
    "folder --files=2 --mib=0",
    "folder-index --entries=1000",
    "http --posts=100",
    "hub --homes=2 --posts=1",
    "idle --records=10 --seconds=1",
    "jetstream",
    "large-file --mib=2",
    "latency --nodes=2 --posts=3 --nats",
    "links satellite --system=dayfly",
    "listing --records=100",
    "memory --records=1000",
    "mixed --records=100 --subscribers=1 --seconds=1 --together",
    "names --values=1000 --floors=10",
    "notices --nodes=3 --failing=1",
    "notify --alerts=1 --watch=1s --records=1000",
    "ntfy --requests=20 --subscribers=100 --records=1000 --rounds=1",
    "post-many --nodes=1 --records=1000",
    "post-sizes",
    "ranges --ranges=2",
    "reads --records=2000",
    "reconcile --records=10000",
    "redis --messages=1",
    "renewals --names=1 --minutes=62",
    "reports --checks=10",
    "restart --records=100",
    "resume --records=1000",
    "runs --round=1s",
    "scale --nodes=5 --mesh-max=4 --posts=1",
    "start",
    "streams --streams=2 --records=1 --own-topics --form=ntfy --others",
    "throughput --nodes=1 --records=1000",
    "token --posts=500",
    "values",
    "videos backlog --videos=2",
    "videos failover",
    "videos posts --posts=200",
    "videos sharing --videos=1",
    "videos takeover",
    "waiting --in-flight=1 --posts=60",
)


def bench_names():
    """Yield the name of each bench. One whose argument is a choice counts once for each value."""
    context = click.Context(all_benches)
    for name in all_benches.list_commands(context):
        arguments = [
            p for p in all_benches.get_command(context, name).params if isinstance(p, click.Argument)
        ]
        values = [value for argument in arguments for value in getattr(argument.type, "choices", ())]
        yield from [f"{name} {value}" for value in values] or [name]


def test_every_bench_has_a_tiny_form():
    left_out = [name for name in bench_names() if not any(f"{f} ".startswith(f"{name} ") for f in TINY_FORMS)]
    assert left_out == []


def test_every_bench_is_named_beside_a_published_figure():
    pages = ("docs/reference/performance.md", "scripts/benches/README.md")
    text = "".join((ROOT / page).read_text() for page in pages)
    names = all_benches.list_commands(click.Context(all_benches))
    assert [name for name in names if not re.search(rf"(`|bench\.py ){name}[` ]", text)] == []


@pytest.mark.release
@pytest.mark.timeout(600)
@pytest.mark.skipif(os.geteuid() != 0, reason="many benches need root")
@pytest.mark.parametrize("form", TINY_FORMS, ids=lambda form: form.partition(" --")[0])
def test_a_bench_runs_and_reports_figures(form):
    cases = medians(bench(*form.split(), "--json", timeout_s=550))
    assert cases
    for figures in cases.values():
        own = [value for name, value in figures.items() if not name.startswith("machine_")]
        assert own
        assert all(map(math.isfinite, own))
