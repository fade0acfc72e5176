"""The history and the kept output of a check, when nodes are apart or die."""

import pytest

from node.apps.alerts.checks.entries import GivenRun
from tests.sim.lasting.cluster import DAY_S, CheckCluster, every

NAME = "jobs/nightly"


def history_of(cluster):
    """Return the history, which all nodes must have, in registries that have come to rest."""
    first, *others = cluster.world.living()
    hashes = first.engine.registry_table.hashes
    cluster.run(45)
    assert {host.engine.registry_table.hashes for host in (first, *others)} == {hashes}
    return first.checks.reports.history(NAME)


def pair(**options):
    cluster = CheckCluster((0, 700))
    cluster.state(cluster.first[0], NAME, every(DAY_S), **options)
    cluster.run(1)
    return cluster, *cluster.first


def test_a_cut_that_outlasts_the_plans_loses_no_run():
    cluster, a, b = pair()
    cluster.cut(a)
    for number in range(12):
        cluster.ping((a, b)[number % 2], NAME, run=GivenRun(took_ms=number))
        cluster.run(2)
    cluster.run(700)
    cluster.heal()
    cluster.run(90)
    history = history_of(cluster)
    assert [run.took for run in history.runs] == list(range(12))
    assert [at for at, _ in a.status(NAME).report.results] == [run.at for run in history.runs[-10:]]


def test_a_run_that_both_sides_of_a_cut_have_taken_counts_once():
    cluster, a, b = pair(failures=2)
    cluster.cut(a)
    for host in (a, b):
        cluster.ping(host, NAME, "broken", GivenRun("the run"))
        cluster.run(2)
    cluster.heal()
    cluster.run(90)
    assert len(history_of(cluster).runs) == 1
    assert a.status(NAME).streak.length == 1
    assert cluster.said() == []


@pytest.mark.parametrize("run_id", ["", "the run"])
def test_a_start_reaches_another_node_and_outlasts_a_power_cut(run_id):
    cluster, a, _ = pair()
    a.plans.start(NAME, GivenRun(run_id))
    cluster.run(1)
    _, b = cluster.blackout(90)
    cluster.run(9)
    cluster.ping(b, NAME, run=GivenRun(run_id))
    cluster.run(1)
    assert history_of(cluster).success.took == pytest.approx(100_700, abs=500)


def test_a_node_that_was_away_brings_back_nothing_of_a_retracted_check():
    cluster, a, b = pair(keep_output=True)
    cluster.ping(a, NAME, "the secret")
    cluster.run(1)
    cluster.stop(b, "leave")
    cluster.end(a, NAME)
    cluster.run(1)
    cluster.state(a, NAME, every(DAY_S), keep_output=True)
    cluster.ping(a, NAME)
    b = cluster.start(b.machine)
    cluster.run(90)
    assert history_of(cluster).failure is None
    assert b.checks.outputs.get(NAME) is None


def test_output_that_crosses_a_retraction_is_erased():
    cluster, a, b = pair(keep_output=True)
    cluster.cut(a)
    cluster.end(a, NAME)
    cluster.run(5)
    cluster.ping(b, NAME, "the secret")
    cluster.heal()
    cluster.run(90)
    assert [host.checks.outputs.get(NAME) for host in (a, b)] == [None, None]


def test_a_report_that_crosses_a_new_schedule_is_due_by_that():
    cluster, a, b = pair()
    cluster.cut(a)
    plan = cluster.ping(b, NAME)
    cluster.run(5)
    cluster.state(a, NAME, every(9 * DAY_S))
    cluster.heal()
    cluster.run(90)
    assert {host.status(NAME).report.due_at for host in (a, b)} == {plan.planned + 9 * DAY_S * 1000}


def test_a_node_that_was_cut_off_leaves_no_false_late_period():
    cluster, a, b = pair()
    cluster.state(a, NAME, every(60))
    cluster.run(1)
    cluster.cut(a)
    for host, sender in ((b, "db"), (b, "db"), (a, "web")):
        cluster.run(40)
        cluster.ping(host, NAME, run=GivenRun(sender=sender))
    assert len(a.checks.reports.history(NAME).late) == 1
    cluster.heal()
    cluster.run(200)
    history = history_of(cluster)
    assert history.late == []
    assert [history.sender_by_run()[run] for run in history.runs] == ["db", "db", "web"]


def test_an_open_run_outlasts_a_power_cut_and_ends_at_a_node_with_a_slower_clock():
    cluster, a, b = pair()
    quick = GivenRun("quick", is_id_reusable=True)
    b.plans.start(NAME, GivenRun("hanging", sender="web"))
    b.plans.start(NAME, quick)
    cluster.run(0.3)
    cluster.ping(a, NAME, run=quick)
    cluster.run(6)
    for host in cluster.blackout(90):
        now_ms = host.status(NAME).report.planned + 100_000
        assert [(start.run_id, start.sender) for start in host.checks.starts.open(NAME, now_ms)] == [
            ("hanging", "web")
        ]
