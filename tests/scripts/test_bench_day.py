"""Run each part of the bench `day`, and the benches `mixed` and `reads`, with few records."""

import json
import os

import pytest

from scripts.benches.day.nodes import LISTINGS, read_listing
from scripts.benches.day.records import SHAPES, fill
from tests.api.nodes import lone_node
from tests.foreign import need
from tests.releases.wheels import require_history
from tests.scripts.benchmarks import bench, medians, summary

RELEASE = "0.5.0.dev0"


@pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES)
def test_a_record_has_the_stated_size(shape):
    record = json.loads(shape.line(9_999_999))
    assert (len(record["id"]), len(record["raw"].encode())) == (27, shape.text_bytes)
    assert record["raw"].isascii() != shape.has_emoji


@pytest.mark.heavy
def test_a_refused_record_or_a_short_listing_fails_the_measurement():
    with lone_node("--records-max", "10") as node:
        with pytest.raises(AssertionError, match="refused"):
            fill(node.port, SHAPES["150B"], range(11))
        for listing in LISTINGS:
            with pytest.raises(AssertionError, match="10 of 11 records"):
                read_listing(node.port, listing, 11)


@pytest.mark.heavy
@pytest.mark.timeout(300)
def test_memory_counts_a_further_text_where_each_server_keeps_it():
    need("redis-server", "nats-server")
    sizes = ("--shape=10KB", "--records=4000")
    cases = medians(bench("day", "--only=memory", *sizes, "--others", "--json", timeout_s=280))
    for name in ("no disk", "Redis"):
        assert cases[name]["memory_bytes"] == pytest.approx(10_000, rel=0.5)
    for name in ("dayfly", "dashboard", "Redis", "JetStream"):
        assert cases[name]["disk_bytes"] == pytest.approx(10_000, rel=0.5)
    assert cases["no disk"]["disk_bytes"] == 0


@pytest.mark.heavy
def test_cpu_and_restart_are_compared_with_a_release():
    require_history(RELEASE)
    parts = ("--only=cpu", "--only=restart", "--shape=150B")
    cases = medians(bench("day", *parts, "--records=300", "--release", RELEASE, "--json"))
    for what in ("post", "batch", *LISTINGS):
        assert all(cases["150B"][f"{what}_{end}"] > 0 for end in ("release_us", "below_ratio", "above_ratio"))
    assert cases["dayfly"]["cpu_s_ratio"] == pytest.approx(cases["dayfly"]["cpu_s"] / cases[RELEASE]["cpu_s"])


@pytest.mark.heavy
@pytest.mark.skipif(os.geteuid() != 0, reason="strace may need root to attach")
def test_slow_disk_delays_the_reads_of_a_listing():
    need("strace")
    figures = medians(bench("day", "--only=slow-disk", "--shape=10KB", "--records=1000", "--json"))["10KB"]
    assert figures["slow_reads"] > 100
    assert figures["listing_s"] > 1
    assert figures["links_dropped"] == figures["notices"] == 0


@pytest.mark.heavy
@pytest.mark.timeout(300)
def test_large_prints_each_stage_for_two_sizes():
    ended = bench("day", "--only=large", "--records=2000", "--json", timeout_s=280)
    assert list(medians(ended)) == ["dayfly, 200", "dayfly, 2,000"]
    stages = [line.split(": ")[1].split("=")[0] for line in ended.stderr.splitlines()]
    assert stages == ["fill_s", "catch_up_s", "failover_s", "restart_s"] * 2


@pytest.mark.heavy
def test_mixed_measures_each_load_alone_and_together():
    figures = summary(bench("mixed", "--records=500", "--subscribers=3", "--seconds=1", "--json"), 2)[
        "median"
    ]
    for load in ("posts", "lists", "pages", "polls", "streams"):
        alone_ms, together_ms = figures[f"{load}_alone_p50_ms"], figures[f"{load}_together_p50_ms"]
        assert 0 < together_ms <= figures[f"{load}_together_p99_ms"]
        assert figures[f"{load}_together_ratio"] == pytest.approx(together_ms / alone_ms)
    assert figures["posts_together_per_s"] > 0


@pytest.mark.heavy
def test_reads_are_compared_with_a_release():
    require_history("0.10.0")
    ended = bench("reads", "--records=2000", "--release=0.10.0", "--json", timeout_s=250)
    assert ended.returncode == 0, ended.stderr
    lines = [line for line in map(json.loads, ended.stdout.splitlines()) if "median" in line]
    figures = {(line["bench"], line["case"]): line["median"] for line in lines}
    for name in ("values-26, first_page", "values-26, plot", "logs, rare_word"):
        old, new = figures[f"reads, {name}", "0.10.0"], figures[f"reads, {name}", "dayfly"]
        assert new["cpu_ms_ratio"] == pytest.approx(new["cpu_ms"] / old["cpu_ms"])
