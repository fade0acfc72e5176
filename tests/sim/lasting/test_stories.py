"""One story for each promise about checks. The TTL is 600 s, unless a story needs the default."""

from dataclasses import replace

import pytest

from node.admission import PostedRecord, PostResult
from storage import StoreLimits
from tests.node.apps.values.histories import history_of
from tests.sim.lasting.cluster import DAY_S, CheckCluster, every
from tests.sim.lasting.promises import Report
from tests.sim.later.cluster import HOUR_S

NAME = "jobs/nightly"


def states(cluster):
    return {host.state(NAME) for host in cluster.world.living()}


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("hours", [48, 51, 16 * 24])
@pytest.mark.parametrize("how", ["leave", "power", "no definition"])
def test_an_overdue_check_rings_once_after_any_outage(hours, how):
    """After `power`, only the journals have the last report."""
    cluster = CheckCluster((0, 700), ttl_s=DAY_S)
    a, b = cluster.first
    if how == "no definition":
        plan = cluster.expect(a, NAME, 26 * HOUR_S)
    else:
        cluster.define(a, NAME, every(26 * HOUR_S, DAY_S))
        cluster.run(1)
        plan = cluster.ping(b, NAME)
    cluster.run(0.1)
    for seconds in (hours * HOUR_S, 60):
        cluster.blackout(seconds, "leave" if how == "leave" else "power")
        cluster.run(10)
        assert cluster.said() == cluster.standing() == ["alarm"], "silent, or twice"
        assert cluster.promises.alarms(NAME, plan.planned)
        assert states(cluster) == {"late"}


def test_nodes_whose_clocks_are_on_either_side_of_a_step_ring_once():
    cluster = CheckCluster((-15_000, 15_000))
    cluster.define(cluster.first[0], NAME, every(60))
    cluster.run(1)
    cluster.blackout(60 + 3_000 - 5)
    cluster.run(20)
    assert cluster.said(), "silent"
    assert cluster.said() == ["alarm"], "twice"


def test_a_dead_job_stays_late_and_rings_once_without_reminders():
    cluster = CheckCluster((0,))
    cluster.define(cluster.first[0], NAME, every(10))
    cluster.run(15)
    (host,) = cluster.blackout(400 * DAY_S)
    cluster.run(70)
    assert host.scheduler.index.get(NAME) is None
    assert (host.plans.names(), host.plans.counts(), cluster.said()) == ([NAME], (0, 1), ["alarm"]), "twice"
    cluster.ping(host, NAME)
    assert cluster.said() == ["alarm", "back"]


@pytest.mark.parametrize("is_defined", [True, False])
def test_a_restart_remembers_that_a_repeated_report_is_late(is_defined):
    cluster = CheckCluster((0,))
    (host,) = cluster.first
    for _ in range(2):
        plan = cluster.define(host, NAME, every(10)) if is_defined else cluster.expect(host, NAME, 10)
        cluster.run(1)
    cluster.run(12)
    (host,) = cluster.blackout(1)
    assert (host.plans.late_since(NAME), host.plans.names()) == (plan.due_at, [NAME])


@pytest.mark.parametrize("rings_there", [False, True])
def test_a_report_from_the_future_does_not_silence_the_next_definition(rings_there):
    cluster = CheckCluster((0,))
    (host,) = cluster.blackout(300 * DAY_S)
    cluster.define(host, NAME, every(10))
    cluster.run(15 if rings_there else 1)
    cluster.stop(host, "leave")
    cluster.restore(host.machine, ((), cluster.backup(host)[1]))  # a node drops records from the future
    (host,) = cluster.blackout(-300 * DAY_S)
    assert host.state(NAME) == ("late" if rings_there else "up")
    assert "future" in host.status(NAME).fault
    plan = cluster.ping(host, NAME)
    assert (host.state(NAME), host.status(NAME).fault) == ("up", "")
    cluster.run(15)
    assert cluster.promises.alarms(NAME, plan.planned)


def test_a_retraction_clears_a_report_from_the_future():
    cluster = CheckCluster((0,))
    (host,) = cluster.first
    cluster.skip(300 * DAY_S)
    cluster.define(host, NAME, every(10))
    cluster.skip(-300 * DAY_S)
    assert host.status(NAME).fault
    cluster.end(host, NAME)
    assert host.status(NAME) is None
    cluster.define(host, NAME, every(10))
    cluster.run(15)
    assert cluster.said() == ["alarm"]


def test_a_start_with_a_clock_that_is_behind_loses_no_report():
    cluster = CheckCluster((0,), ttl_s=DAY_S)
    (host,) = cluster.first
    cluster.define(host, NAME, every(300))
    cluster.run(200)
    plan = cluster.ping(host, NAME)
    (host,) = cluster.blackout(-190)
    cluster.skip(190)
    cluster.run(310)
    assert [alarm.planned for alarm in cluster.promises.notices.values()] == [plan.planned]


def small_node(records_max):
    cluster = CheckCluster((0,))
    cluster.stop(cluster.first[0], disk=False)
    cluster.machines[0] = replace(cluster.machines[0], limits=StoreLimits(records_max))
    return cluster, cluster.start(cluster.machines[0])


def fill(host, count, ttl_s):
    posts = [PostedRecord("x", f"filler/{n}", ttl=ttl_s) for n in range(count)]
    return [each.result for each in host.admission.submit_many(posts, host.wall_ms())]


@pytest.mark.parametrize(("records_max", "at_once"), [(32, ["alarm"]), (4, [])])
def test_an_alarm_uses_the_reserve_of_a_full_store_or_waits_for_room(records_max, at_once, monkeypatch):
    monkeypatch.setattr("storage.memory.alarm_room.PART_RECORDS_MIN", 0)
    cluster, host = small_node(records_max)
    cluster.define(host, NAME, every(10))
    assert PostResult.FULL in fill(host, records_max, 30)
    cluster.run(15)
    assert cluster.said() == at_once
    cluster.run(30)
    assert cluster.said() == ["alarm"]


@pytest.mark.parametrize("kind", ["defined", "undefined"])
def test_a_value_neither_ends_a_check_nor_withdraws_its_alarm(kind):
    cluster = CheckCluster((0, 0))
    a, b = cluster.first
    plan = cluster.define(a, NAME, every(10)) if kind == "defined" else cluster.expect(a, NAME, 10)
    for host, attributes in ((a, {}), (b, {"ends": "delete"}), (b, {})):
        cluster.run(1)
        cluster.set(host, NAME, **attributes)
    cluster.run(1)
    cluster.blackout(1)
    cluster.run(15)
    assert cluster.promises.alarms(NAME, plan.planned), "silent"
    assert (cluster.standing(), states(cluster)) == (["alarm"], {"late"})


@pytest.mark.parametrize("is_late", [False, True])
def test_a_delete_neither_disarms_a_check_of_values_nor_withdraws_its_alarm(is_late):
    cluster, schedule = CheckCluster((0, 0)), every(10, values=True)
    a, b = cluster.first
    cluster.define(a, NAME, schedule)
    cluster.run(1)
    cluster.measure(b, NAME, schedule)
    cluster.run(12 if is_late else 2)
    cluster.set(a, NAME, ends="delete")
    cluster.run(1)
    cluster.blackout(1)  # the registries have not saved the value's report
    cluster.run(15)
    assert cluster.said() == cluster.standing() == ["alarm"]
    assert cluster.promises.alarms(NAME, cluster.promises.reports[NAME][-1].planned)
    cluster.end(cluster.world.living()[0], NAME)
    cluster.run(1)
    assert cluster.standing() == ["alarm"]


def test_the_alarm_of_a_check_that_is_still_defined_ranks_after_an_empty_plan():
    cluster = CheckCluster((0,))
    (host,) = cluster.first
    plan = cluster.define(host, NAME, every(10))
    cluster.run(1)
    cluster.cancel(host, NAME)
    rank_ms = host.scheduler.index.get(NAME).planned + 1
    cluster.promises.reports[NAME].append(Report(rank_ms, plan.due_at, rank_ms))
    cluster.run(15)
    assert [(each.record.id, each.planned) for each in cluster.promises.notices.values()] == [
        (plan.id, rank_ms)
    ]


def test_false_reminders_are_withdrawn_and_true_ones_are_kept():
    cluster = CheckCluster((0, 0))
    a, b = cluster.first
    cluster.define(a, NAME, every(20, 10))
    cluster.run(32)
    cluster.cut(b)
    cluster.run(3)
    for _ in range(4):
        cluster.ping(a, NAME)
        cluster.run(10)
    cluster.heal()
    for _ in range(4):
        cluster.ping(a, NAME)
        cluster.run(10)
    assert cluster.said().count("reminder") >= 4
    assert cluster.standing() == ["alarm", "reminder", "back"]


def test_withdrawing_a_false_alarm_does_not_end_the_check():
    """The entry of a report arrives before its plan, and so does the alarm of a node that has neither."""
    cluster = CheckCluster((0, 0, 0))
    a, b, c = cluster.first
    cluster.define(a, NAME, every(30))
    cluster.run(1)
    cluster.pause(b)
    cluster.cut(a)
    cluster.cut(c)
    cluster.run(20)
    cluster.ping(a, NAME)
    cluster.run(15)
    (alarm,) = cluster.promises.notices.values()
    b.write(list(a.engine.registry_table))
    assert b.scheduler.tracker.filter_incoming([alarm.record], b.wall_ms()) == []
    assert b.state(NAME) == "up"


@pytest.mark.parametrize("wish", ["pause", "retract"])
def test_a_report_from_beyond_a_cut_undoes_nothing(wish):
    cluster = CheckCluster((0, 0))
    a, b = cluster.first
    cluster.define(a, NAME, every(60))
    cluster.run(1)
    cluster.cut(b)
    cluster.hold(a, NAME, 3_000) if wish == "pause" else cluster.end(a, NAME)
    cluster.run(1)
    cluster.ping(b, NAME)
    cluster.heal()
    cluster.run(70)
    cluster.promises.check_end()
    assert cluster.said() == []


@pytest.mark.parametrize("ends", ["by itself", "by resume"])
@pytest.mark.parametrize("is_defined", [True, False])
def test_what_is_late_rings_when_its_pause_ends(ends, is_defined):
    cluster = CheckCluster((0, 0))
    a, b = cluster.first
    cluster.hold(b, "jobs/", 30 if ends == "by itself" else 3_000)
    cluster.define(a, NAME, every(10)) if is_defined else cluster.expect(a, NAME, 10)
    cluster.run(29)
    assert (cluster.said(), states(cluster)) == ([], {"paused"})
    if ends == "by resume":
        cluster.release(b, "jobs/")
    cluster.run(2)
    assert (cluster.standing(), states(cluster)) == (["alarm"], {"late"})


@pytest.mark.parametrize("is_defined", [True, False])
def test_an_old_disk_does_not_revive_a_retracted_check(is_defined):
    cluster = CheckCluster((0, 0))
    a, b = cluster.first
    cluster.define(a, NAME, every(60)) if is_defined else cluster.expect(a, NAME, 60)
    cluster.run(1)
    cluster.stop(b, "leave")
    cluster.end(a, NAME)
    cluster.stop(a, "leave")
    cluster.skip(400 * DAY_S)
    cluster.start(a.machine)
    cluster.run(5)
    cluster.start(b.machine)
    cluster.run(10)
    cluster.promises.check_end()
    assert cluster.said() == []


def test_a_new_definition_after_a_retraction_starts_afresh():
    cluster = CheckCluster((5_000, -5_000))
    a, b = cluster.first
    cluster.define(a, NAME, every(10))
    cluster.run(25)
    cluster.hold(a, NAME, 3_000)
    cluster.end(a, NAME)
    cluster.run(1)
    plan = cluster.define(b, NAME, every(20))
    cluster.run(1)
    assert [(h.state(NAME), h.status(NAME).report.results) for h in (a, b)] == [
        ("up", [(plan.planned, "ok")])
    ] * 2
    cluster.run(25)
    assert cluster.standing() == ["alarm", "back", "alarm"]


def test_the_last_ten_results_reach_all_nodes_and_outlast_a_crash():
    cluster = CheckCluster((0, 0))
    cluster.define(cluster.first[0], NAME, every(60))
    results = []
    for n in range(12):
        cluster.run(1)
        plan = cluster.ping(cluster.first[n % 2], NAME, "exit 1" * (n % 3 == 2))
        results.append((plan.planned, "failed" if n % 3 == 2 else "ok"))
    cluster.run(1)
    for hosts in (cluster.first, cluster.blackout(1)):
        assert [host.status(NAME).report.results for host in hosts] == [results[2:]] * 2
    assert states(cluster) == {"failed"}


def test_a_failure_from_before_a_pause_gets_its_recovery():
    cluster = CheckCluster((0,))
    (a,) = cluster.first
    cluster.define(a, NAME, every(600))
    check = a.scheduler.checks.definition(NAME)
    a.plans.report(NAME, check, "broken")
    cluster.run(1)
    cluster.hold(a, NAME, 100)
    for failure in ("still broken", ""):
        cluster.run(1)
        a.plans.report(NAME, check, failure)
    assert [value.raw for value in history_of(a.values, NAME)] == [check.back, "broken"]


def test_a_flood_of_resumed_pauses_brings_back_no_retracted_check(monkeypatch):
    monkeypatch.setattr("cluster.registry.tombstones.TOMBSTONES_MAX", 8)
    cluster = CheckCluster((0, 0))
    ash, birch = cluster.first
    cluster.define(ash, NAME, every(HOUR_S))
    cluster.run(10)
    cluster.stop(birch, "leave")
    cluster.end(ash, NAME)
    for number in range(20):
        cluster.run(0.1)
        cluster.hold(ash, f"a/{number}/", 60)
        cluster.release(ash, f"a/{number}/")
    birch = cluster.start(birch.machine)
    cluster.run(30)
    assert states(cluster) == {None}
    assert ash.engine.registry_table.hashes == birch.engine.registry_table.hashes
