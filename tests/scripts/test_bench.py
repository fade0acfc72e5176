"""Test scripts/bench.py: its figures must be plausible, and it must explain why a measurement is not
possible."""

import json
import os
import shutil
import subprocess
import sys
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from scripts.benches.machine import exact_cpu_s
from scripts.benches.nodes import RECORD_BYTES, Client, bench_cluster, raw_of
from scripts.benches.posts import WARM_UP_POSTS, load_posts, measure_bare
from scripts.benches.report import Case, Figures, Step, percentile, run_cases
from tests.foreign import need
from tests.processes import cluster
from tests.scripts.benchmarks import bench, medians, summary
from validator import sign

NAMESPACE = ["unshare", "--net"] if os.geteuid() == 0 else ["unshare", "--user", "--map-root-user", "--net"]
needs_namespace = pytest.mark.skipif(
    shutil.which("unshare") is None or subprocess.run([*NAMESPACE, "true"], check=False).returncode != 0,
    reason="this machine does not allow a new network namespace",
)


@pytest.mark.heavy
@pytest.mark.skipif(shutil.which("ss") is None, reason="iproute2 is not installed")
def test_latency_tells_when_the_last_subscriber_has_a_record() -> None:
    """Two real nodes beside a bare mesh. Each record crosses their link, so it costs at least its bytes."""
    told = summary(bench("latency", "--nodes", "2", "--posts", "5", "--interval", "20ms", "--json"), 4)
    figures = told["median"]
    assert (told["bench"], told["case"], told["rounds"]) == ("latency, 2 nodes", "dayfly", 1)
    assert 0 < figures["last_p50_ms"] <= figures["last_p99_ms"]
    assert figures["last_p50_ms_ratio"] > 0
    assert figures["bytes"] > RECORD_BYTES / 2


@pytest.mark.heavy
def test_start_tells_when_a_node_listens() -> None:
    figures = summary(bench("start", "--json"), 2)["median"]
    assert 0 < figures["listens_s"] < figures["answers_s"]


@pytest.mark.heavy
def test_client_tells_what_a_post_costs() -> None:
    figures = summary(bench("client", "--posts", "100", "--json"), 2)["median"]
    assert figures["node_http_to_kept_ratio"] > 0
    assert figures["client_https_to_http_ratio"] > 0


@pytest.mark.heavy
@pytest.mark.skipif(os.geteuid() != 0, reason="the hosts need root")
def test_failover_counts_lost_and_repeated_records() -> None:
    need("nats-server")
    systems = ("--system", "jetstream", "--system", "dayfly")
    ended = bench("failover", "--fault", "black-holed", *systems, "--seconds", "1", "--json")
    figures = summary(ended, 4)["median"]
    assert figures["records"] > figures["lost"] == figures["repeated"] == 0


@pytest.mark.heavy
def test_token_compares_a_private_node_with_an_open_one() -> None:
    figures = summary(bench("token", "--posts", "500", "--json"), 2)["median"]
    assert figures["token_to_plain"] == pytest.approx(figures["token_cpu_us"] / figures["plain_cpu_us"], 0.01)


@pytest.mark.heavy
@pytest.mark.timeout(300)
@pytest.mark.skipif(os.geteuid() != 0, reason="the hosts need root")
def test_notify_tells_how_soon_and_how_often_an_alert_arrives() -> None:
    """The measurement fails if an alert is lost, or if no node says that it is the sender."""
    need("prometheus-alertmanager")
    ended = bench("notify", "--alerts", "2", "--watch", "1s", "--records", "1000", "--json", timeout_s=280)
    figures = summary(ended, 6)["median"]
    assert 0 < figures["well_ms"] < figures["plug_ms"]
    assert figures["well_copies"] == 1
    assert json.loads(ended.stdout.splitlines()[0])["rule_to_plain"] > 0


@pytest.mark.heavy
def test_receipts_tell_what_waiting_for_all_nodes_costs() -> None:
    """With two real nodes. The measurement fails unless every answer says that both nodes hold the record."""
    figures = summary(
        bench("latency", "--receipts", "--nodes", "2", "--posts", "5", "--interval", "5ms", "--json"), 2
    )["median"]
    assert 0 < figures["post_p50_ms"] <= figures["post_p99_ms"]
    assert 0 < figures["wait_p50_ms"] <= figures["wait_p99_ms"]


@pytest.mark.heavy
def test_fanout_tells_what_a_delivery_costs() -> None:
    """Each case counts all deliveries. The measurement fails unless two subscribers get every record once and
    in order."""
    told = summary(
        bench("fanout", "--subscribers", "3", "--records", "100", "--single-records", "100", "--json"), 8
    )
    figures = told["median"]
    assert (told["bench"], told["case"]) == ("fanout", "posted one by one, 3")
    assert figures["deliveries_per_s"] * figures["wall_us_per_delivery"] == pytest.approx(1e6)
    assert figures["rss_mb_more"] >= 0


@pytest.mark.heavy
@needs_namespace
@pytest.mark.timeout(300)
def test_scale_forms_a_cluster_and_kills_a_part() -> None:
    """The measurement fails unless every survivor gets every record."""
    figures = medians(bench("scale", "--nodes=5", "--mesh-max=4", "--posts=2", "--json", timeout_s=280))[
        "5 nodes"
    ]
    assert figures["killed"] == 2
    assert "copies_per_node" in figures
    assert figures["idle_bytes_per_s"] > 0


@pytest.mark.heavy
@needs_namespace
@pytest.mark.timeout(300)
def test_scale_measures_what_a_newcomer_costs() -> None:
    figures = medians(bench("scale", "--joins=1", "--json", timeout_s=280))["this checkout"]
    assert figures["join_1_with_idle_ms"] > figures["join_1_ms"]


@pytest.mark.heavy
def test_notices_come_after_the_wait_and_their_messages_are_counted():
    figures = medians(bench("notices", "--simulated", "--nodes=8", "--failing=2", "--json"))["2 of 8 nodes"]
    assert 10 < figures["last_notice_s"] < 25
    assert figures["suspicion_messages"] > 0
    assert figures["registry_messages"] > 0


@pytest.mark.heavy
@needs_namespace
def test_idle_tells_what_a_link_costs() -> None:
    """Two real nodes run in a network namespace. Idle links carry only pings, which are less than a thousand
    bytes per second."""
    told = summary(bench("idle", "--records", "10", "--seconds", "5", "--json"), 2)
    figures = told["median"]
    assert 20 < figures["link_bytes_per_s"] < 1000
    assert 0.2 < figures["link_packets_per_s"] < 10
    assert 10 < figures["rss_mb_median"] <= figures["rss_mb_max"] < 200


@pytest.mark.heavy
def test_http_tells_what_a_post_costs_a_server() -> None:
    """A bare server and a node are measured in the same way. If a record is not new, the measurement
    fails."""
    bare = measure_bare(4, 100, lambda what, part: None)
    with cluster() as made:
        node = made.start(1)[0]
        ours = load_posts(node.port, 4, 100, node.pid)
        assert node.records == WARM_UP_POSTS + 100
        with pytest.raises(AssertionError):
            load_posts(node.port, 4, 100, node.pid)  # the same records again
    assert bare.keys() > ours.keys()
    for figures in (bare, ours):
        assert 0 < figures["p50_ms"] <= figures["p99_ms"]
        assert figures["requests_per_s"] > 1


@pytest.mark.heavy
def test_throughput_counts_until_the_last_node_has_all(tmp_path: Path) -> None:
    """With two real nodes, each record is sent once. Each node also writes a CPU profile.

    Links with and without encryption are measured.
    """
    arguments = ("throughput", "--nodes", "2", "--records", "2500", "--key", "--json")
    told = summary(bench(*arguments, BENCH_PROFILE=str(tmp_path)), 4)
    figures = told["median"]
    assert (told["bench"], told["case"]) == ("throughput", "2 nodes, encrypted")
    assert figures["cpu_us_per_record_all_ratio"] > 0
    assert figures["payloads_per_node"] == 1.0
    assert 0 < figures["records_per_s"] <= figures["posted_records_per_s"]
    assert abs(figures["wall_us_per_record"] * figures["records_per_s"] - 1e6) < 100
    profiles = [file.read_text() for file in tmp_path.iterdir()]
    assert len(profiles) == 4
    assert all("unrolled_run" in text for text in profiles)


@pytest.mark.heavy
def test_throughput_of_a_lone_node_with_a_journal() -> None:
    arguments = ("throughput", "--nodes", "1", "--records", "1000", "--batch", "300", "--durable", "--json")
    told = summary(bench(*arguments), 4)
    assert told["case"] == "1 nodes, --data-dir"
    assert told["median"]["payloads_per_node"] == 0
    assert 0 < told["median"]["records_per_s"] <= told["median"]["posted_records_per_s"]


@pytest.mark.heavy
def test_a_closed_cluster_needs_https_and_its_token_and_has_a_key_and_disks() -> None:
    with bench_cluster(closed=True) as made:
        (node,) = made.start(1)
        statuses = []
        for login in (made.login, replace(made.login, token=None), replace(made.login, ca=None)):
            with closing(Client(node.port, login)) as client:
                client.send("POST", "/v1/records", b"hello", "text/plain")
                statuses.append(client.receive()[0])
        assert statuses == [201, 401, 400]
        assert {"--key-file", "--data-dir"} <= set(node.arguments)


@pytest.mark.heavy
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    "command",
    [
        "latency --nodes=2 --posts=3 --interval=20ms",
        "throughput --nodes=1 --records=1000",
        "http --posts=100",
        "waiting --in-flight=4 --posts=60",
        "post-many --nodes=1 --records=1000",
        "streams --streams=3 --records=1 --form=ws",
    ],
)
def test_closed_adds_a_closed_cluster(command: str) -> None:
    *_, last = medians(bench(*command.split(), "--closed", "--json", timeout_s=280))
    assert last.endswith(", closed")


@pytest.mark.heavy
def test_catchup_tells_when_a_fresh_node_has_all() -> None:
    """A new node gets 3,000 records from another node, each once. A client posts before and during this."""
    told = summary(bench("catchup", "--records", "3000", "--json"), 2)
    figures = told["median"]
    assert (told["bench"], told["case"]) == ("catchup", "3,000 records")
    assert 0 < figures["equal_s"] < figures["start_to_equal_s"]
    assert 0 < figures["post_p50_before_ms"] <= figures["post_p99_before_ms"]
    assert figures["posts_during"] > 0
    assert 0.9 < figures["payloads_per_record"] < 1.5


@pytest.mark.heavy
def test_ntfy_compares_a_node_with_the_real_server() -> None:
    """The measurement fails unless each poll is complete and each message reaches its subscriber."""
    need("ntfy")
    sizes = ("--requests=20", "--subscribers=100", "--records=1000", "--rounds=1", "--json")
    ended = bench("ntfy", "--only=record-growth", "--only=subscribers", *sizes)
    told = summary(ended, 8)
    assert told["case"] == "dayfly, 100 subscribers"
    assert "kb_per_subscriber_ratio" in told["median"]
    assert told["median"]["publish_cpu_us_ratio"] > 0
    growth = json.loads(ended.stdout.splitlines()[3])
    assert growth["case"] == "1,000 records"
    assert growth["median"]["poll_cpu_us_ratio"] > 0


@pytest.mark.heavy
def test_idle_says_why_it_cannot_measure(tmp_path: Path) -> None:
    """If the machine does not allow a network namespace, the exit code is 3, and one line says what is
    missing."""
    ended = bench("idle", PATH=str(tmp_path))
    assert (ended.returncode, ended.stdout) == (3, "")
    assert ended.stderr.startswith("bench: there is no `unshare`")
    (tmp_path / "unshare").write_text("#!/bin/sh\necho 'unshare failed: not here' >&2; exit 1\n")
    (tmp_path / "unshare").chmod(0o755)
    ended = bench("idle", PATH=str(tmp_path))
    assert (ended.returncode, ended.stdout) == (3, "")
    assert "(unshare failed: not here)" in ended.stderr


@pytest.mark.heavy
@pytest.mark.parametrize(
    "arguments",
    [
        ("latency", "--interval", "soon"),
        ("latency", "--nodes", "1"),
        ("latency", "--posts", "0"),
        ("throughput", "--nodes", "0"),
        ("latency", "--receipts", "--key"),
        ("catchup", "--records", "0"),
        ("idle", "--records", "-1"),
        ("idle", "--seconds", "0.5"),
        ("idle", "--rounds", "0"),
        ("http", "--posts", "99"),
        ("http", "--connections", "65"),
        ("throughput", "--batch", "10001"),
        ("nothing",),
    ],
)
def test_a_size_that_cannot_be_measured_is_a_usage_error(arguments: tuple[str, ...]) -> None:
    """Exit code 2, before any node is started."""
    assert bench(*arguments).returncode == 2


@pytest.mark.heavy
def test_help_names_every_measurement() -> None:
    """`--help` lists all measurements and the exit codes."""
    shown = bench("--help").stdout
    commands = ["latency", "idle", "memory", "reconcile", "http", "hub"]
    commands += ["throughput", "catchup"]
    assert all(word in shown for word in (*commands, "Exit codes", "--rounds"))


# --- the parts that decide ------------------------------------------------------------------------------


def test_the_cpu_time_of_a_busy_process_grows_with_each_reading():
    with subprocess.Popen(
        [sys.executable, "-uc", "print()\nwhile True: pass"], stdout=subprocess.PIPE
    ) as busy:
        try:
            busy.stdout.readline()
            readings = [exact_cpu_s(busy.pid) for _ in range(20)]
        finally:
            busy.kill()
    assert readings == sorted(set(readings))


def test_percentiles_are_values_that_occurred() -> None:
    """The 99th percentile of 200 values is the 198th value. The percentile of a single value is that
    value."""
    values = [float(v) for v in range(200, 0, -1)]
    assert [percentile(values, p) for p in (50, 99, 100)] == [100.0, 198.0, 200.0]
    assert percentile([7.0], 50) == 7.0


@pytest.mark.parametrize("name", ["a", "post-0001", "idle-099999"])
def test_a_record_has_the_size_other_systems_were_measured_with(name: str) -> None:
    """As JSON with three fields a record has 150 bytes, for every id."""
    raw = raw_of(name)
    assert len(json.dumps({"id": name, "raw": raw, "signature": sign(raw)})) == RECORD_BYTES


def cases(*rounds: float) -> list[Case]:
    """Return a case whose rounds have these values."""
    values = iter(rounds)

    def measure(step: Step) -> Figures:
        step("measuring", 0.5)
        return {"span_ms": next(values)}

    return [Case("a case", measure)]


def test_rounds_are_summed_up_by_their_median(capsys: pytest.CaptureFixture[str]) -> None:
    """For three rounds the output has three lines, and a summary with the median and the lowest value."""
    run_cases("test", cases(9.0, 1.0, 2.0), rounds=3, as_json=True)
    *rounds, told = map(json.loads, capsys.readouterr().out.splitlines())
    assert [line["span_ms"] for line in rounds] == [9.0, 1.0, 2.0]
    assert (told["median"]["span_ms"], told["lowest"]["span_ms"]) == (2.0, 1.0)


def test_a_compared_figure_is_told_as_a_ratio_too(capsys: pytest.CaptureFixture[str]) -> None:
    """The ratio compares with the first case of the same round, not with other rounds."""
    both = [*cases(2.0, 4.0), *cases(1.0, 8.0)]
    run_cases("test", both, rounds=2, as_json=True, compared=("span_ms",))
    told = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert [line["span_ms_ratio"] for line in told[:4]] == [1.0, 0.5, 1.0, 2.0]
    assert told[-1]["median"]["span_ms_ratio"] == 1.25


def test_the_table_shows_the_median_and_the_range(capsys: pytest.CaptureFixture[str]) -> None:
    run_cases("test", cases(9.0, 1.0, 2.0), rounds=3, as_json=False)
    assert "2 (1 to 9)" in capsys.readouterr().out


def test_the_table_shows_figures_that_only_some_cases_have(capsys: pytest.CaptureFixture[str]) -> None:
    run_cases("test", [*cases(9.0), Case("other", lambda step: {"size_mb": 7})], rounds=1, as_json=False)
    rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert ["span_ms", "9"] in rows
    assert ["size_mb", "7"] in rows
