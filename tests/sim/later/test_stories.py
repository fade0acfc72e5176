"""Each promise about plans, step by step. `Promises` also judges every record that a node stores."""

import pytest

from node.apps.alerts.plans.plan import read_plan
from tests.sim.later.cluster import Cluster
from tests.sim.later.promises import LATEST_S

heavy = pytest.mark.heavy


def settled(*arguments, **named):
    cluster = Cluster(*arguments, **named)
    cluster.run(LATEST_S)
    return cluster, *cluster.first


def renew(cluster, host, times, within_s=20):
    for _ in range(times):
        plan = cluster.expect(host, "job", within_s)
        cluster.run(within_s / 2)
    return plan


# --- it comes -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("offsets_ms", [(0, 0, 0), pytest.param((-9_000, 0, 20_000), marks=heavy)])
def test_a_message_is_one_record_on_all_nodes_within_two_seconds(offsets_ms):
    cluster, a, *_ = settled(offsets_ms)
    plan = cluster.expect(a, "job", 40)
    assert 0 <= cluster.run_until_shown(plan, 60) < 2
    assert [[record.id for record in host.listing()] for host in cluster.first] == [[plan.id]] * 3


@heavy
def test_the_last_node_fires():
    cluster, a, b, _ = settled()
    plan = cluster.expect(a, "job", 40)
    cluster.run(1)
    cluster.stop(a)
    cluster.stop(b)
    assert cluster.run_until_shown(plan, 120) < 2


@heavy
@pytest.mark.parametrize("before_s", [0.1, 1, 3])
def test_a_silent_peer_delays_it_by_seconds(before_s):
    cluster, a, b, _ = settled()
    plan = cluster.expect(a, "job", 20)
    cluster.run(20 - before_s)
    cluster.stop(b, "power")
    assert cluster.run_until_shown(plan, 60) < 8


@heavy
def test_a_node_that_starts_alone_fires_from_an_expired_row_within_a_minute():
    cluster, a, b, c = settled()
    plan = cluster.expect(a, "job", 20)
    cluster.run(1)
    for host in (a, b, c):
        cluster.stop(host)
    cluster.run(200)
    cluster.start(b.machine)
    cluster.run_until_shown(plan, LATEST_S)


@heavy
def test_a_renewal_counts_although_its_node_is_behind():
    cluster, ahead, behind = settled((20_000, 0))
    cluster.expect(ahead, "job", 30)
    cluster.run(1)
    plan = cluster.expect(behind, "job", 100)
    assert cluster.run_until_shown(plan, 110) < 2
    assert list(cluster.promises.messages) == [plan.id]


# --- no false alarm -----------------------------------------------------------------------------------------


@heavy
def test_a_renewal_at_the_last_moment_of_the_slowest_clock_is_in_time():
    cluster, behind, *_ = settled((0, 5_000, 20_000))
    cluster.expect(behind, "job", 40)
    cluster.run(39.998)
    cluster.expect(behind, "job", 100)
    cluster.run(30)
    assert not cluster.promises.messages, "false alarm"


@heavy
def test_with_a_short_ttl_a_renewal_still_reaches_a_clock_that_is_far_ahead():
    cluster, behind, _ = settled((0, 50_000), ttl_s=240)
    cluster.expect(behind, "job", 40)
    cluster.run(39)
    cluster.expect(behind, "job", 40)
    cluster.run(20)
    assert not cluster.promises.messages, "false alarm"


@heavy
@pytest.mark.parametrize("fault", ["freeze", "suspend", "restart"])
def test_a_node_that_missed_the_renewals_raises_no_alarm(fault):
    cluster, a, _, absent = settled()
    renew(cluster, a, 1)
    cluster.stop(absent) if fault == "restart" else cluster.pause(absent, suspend=fault == "suspend")
    renew(cluster, a, 6)
    cluster.cut(absent)  # its network needs a while
    cluster.start(absent.machine) if fault == "restart" else cluster.resume(absent)
    renew(cluster, a, 2)
    cluster.heal()
    renew(cluster, a, 7)
    assert not cluster.promises.messages, "false alarm"


@heavy
@pytest.mark.parametrize("how", ["cancel", "set", "retract"])
def test_a_cancel_outlives_its_record_and_meets_the_plan(how):
    cluster, a, absent = settled((0, 0), ttl_s=240)
    plan = cluster.expect(a, "job", 500)
    cluster.run(1)
    cluster.stop(absent)
    cluster.retract(a, plan) if how == "retract" else getattr(cluster, how)(a, "job")
    cluster.run(300)
    cluster.start(absent.machine)
    cluster.run(20)
    cluster.stop(a)
    cluster.run(200)
    assert not cluster.promises.messages, "cancelled, yet sent"


# --- after a cut --------------------------------------------------------------------------------------------


@heavy
@pytest.mark.parametrize("broke_before", [False, True])
def test_the_alarm_of_a_node_that_was_cut_off_is_withdrawn_and_rings_nowhere_else(broke_before):
    cluster, a, b, alone = settled()
    if broke_before:  # a long gap in the past must not weaken the proof
        renew(cluster, a, 1)
        cluster.run(50)
    plan = renew(cluster, a, 2)
    cluster.cut(alone)
    renew(cluster, a, 16)  # until the renewals from before the alarm have expired
    assert alone.holds(plan)
    cluster.heal()
    renew(cluster, a, 4)
    assert plan.id not in a.shown | b.shown, "a false alarm spreads"
    assert not alone.holds(plan), "a false alarm stays"


@heavy
def test_a_renewal_disproves_an_alarm_although_the_other_side_has_begun_anew():
    cluster, a, alone = settled((0, 0))
    plan = renew(cluster, a, 1)
    cluster.cut(alone)
    cluster.expect(alone, "job", 200)
    cluster.run(30)
    assert a.holds(plan)
    cluster.expect(a, "job", 200)
    cluster.heal()
    cluster.run(40)
    assert plan.id not in alone.shown, "a false alarm spreads"
    assert not a.holds(plan), "a false alarm stays"


@heavy
def test_a_true_alarm_stays_when_the_reports_return():
    cluster, a, _, alone = settled()
    renew(cluster, a, 1, within_s=200)
    cluster.cut(alone)
    cluster.run(10)
    plan = cluster.expect(alone, "job", 20)  # the others know only the longer plan, and keep it in time
    cluster.run(40)
    assert alone.holds(plan)
    renew(cluster, a, 2, within_s=100)
    cluster.heal()
    cluster.run_until_shown(plan, 40)


# --- cost ---------------------------------------------------------------------------------------------------


@heavy
def test_renewed_plans_do_not_pile_up():
    cluster, a, b = settled((0, 0))
    renew(cluster, a, 40, within_s=10)
    assert len([record for record in b.page() if read_plan(record)]) <= 120 / 5, "plans pile up"
