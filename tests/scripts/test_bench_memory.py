"""Test the measurements of memory and reconciliation with small numbers of records."""

import json

import pytest

from scripts.benches.memory import measure_memory
from scripts.benches.reconcile import measure_reconcile
from tests.scripts.benchmarks import bench, summary


def step(what: str, part: float) -> None:
    """Ignore the progress."""


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("what", "sync_bytes", "beyond_records_bytes", "asked"),
    [
        ("equal", 21, 80, 0),
        ("1 newest", 2_000, 2_000, 1),
        ("1,000 newest", 14_000, 34_500, 150),
        ("1,000 anywhere", 435_000, 485_000, 1_000),
    ],
)
def test_two_engines_find_what_one_lacks_for_few_bytes(
    what: str, sync_bytes: int, beyond_records_bytes: int, asked: int
) -> None:
    """Both sides have about 20,000 records. All missing records are found with little traffic, and the newest
    are copied after one answer of 8 KiB has listed some of them."""
    figures = measure_reconcile(20_000, what, step)
    assert figures["sync_bytes"] <= sync_bytes
    assert figures["beyond_records_bytes"] <= beyond_records_bytes
    assert figures["asked"] <= asked
    assert figures["longest_slice_ms"] < 200, "8 KiB of ranges in one message"


@pytest.mark.heavy
def test_a_node_tells_what_records_cost_it() -> None:
    """The node gets 2,000 records. Each needs a few hundred bytes of memory. Meanwhile the node answers other
    requests."""
    figures = measure_memory(2_000, step)
    assert 50 < figures["rss_empty_mb"] - 1 < figures["rss_mb"] < 200
    assert 0 < figures["probe_p50_ms"] <= figures["probe_max_ms"]
    assert figures["loop_cpu_max_ms"] > 0


@pytest.mark.heavy
def test_a_measurement_without_nodes_is_told_like_the_others() -> None:
    """The output is NDJSON, with one line for each round and one line with the medians."""
    told = summary(bench("reconcile", "--records", "10000", "--json"), 8)
    assert (told["bench"], told["case"]) == ("reconcile", "1,000 anywhere")
    assert told["median"]["sync_bytes"] > 0


@pytest.mark.heavy
def test_a_restart_is_timed_until_all_records_are_back() -> None:
    figures = summary(bench("restart", "--records", "1000", "--json"), 2)["median"]
    assert figures["answers_s"] > 0
    assert figures["progress_lines"] >= 1


@pytest.mark.heavy
def test_renewed_plans_fill_the_store_for_one_hour_only() -> None:
    figures = summary(bench("renewals", "--names", "10", "--minutes", "70", "--json"), 4)["median"]
    assert 600 <= figures["records"] <= 610
    assert figures["records_growth_percent"] <= 1


@pytest.mark.heavy
def test_a_report_is_measured_with_few_and_with_many_checks() -> None:
    figures = summary(bench("reports", "--checks", "20", "--json"), 2)["median"]
    assert min(figures["report_few_us"], figures["report_many_us"], figures["registry_many_kb"]) > 0


@pytest.mark.heavy
def test_the_bytes_written_for_definitions_are_told_as_a_ratio() -> None:
    done = bench("definitions", "--checks", "50", "--rounds", "1", "--json")
    assert json.loads(done.stdout.splitlines()[-1])["median"]["written_mb_ratio"] > 1


@pytest.mark.heavy
def test_a_run_is_measured_and_full_histories_fit() -> None:
    ended = bench("runs", "--round", "1s", "--json")
    assert ended.returncode == 0, ended.stderr
    rounds = {each["case"]: each for each in map(json.loads, ended.stdout.splitlines()) if "round" in each}
    assert rounds["dayfly with /start"]["traffic_kb"] > rounds["dayfly"]["traffic_kb"] > 0
    assert rounds["full registry"]["status_bytes_per_check"] < 1_000


@pytest.mark.heavy
def test_the_cost_of_a_value_is_told_as_a_ratio() -> None:
    figures = summary(bench("values", "--json"), 2)["median"]
    assert figures["get_ratio"] == pytest.approx(figures["get_10000_older_us"] / figures["get_10_older_us"])
