"""In a flood, what matters goes first, and ntfy.sh gets no more than it takes in a day."""

from collections import Counter

import pytest

from node.apps.alerts.notify.rate_limit import BURST
from node.apps.alerts.notify.reasons import Reason
from tests.sim.lasting.cluster import DAY_S
from tests.sim.notify.cluster import NTFY, NotifyCluster
from tests.sim.notify.steps import each_came_once, idle_rarely, post_for
from validator.series import DOWN_TAG, FAILED_TAG, RECOVERED_TAG

NTFY_SH = "ntfy+https://ntfy.sh/topic"


@pytest.mark.heavy
@pytest.mark.parametrize(("chatter", "priority"), [("low", "urgent"), ("low", "default"), ("high", "urgent")])
def test_a_message_does_not_wait_behind_chatter_of_a_lower_priority(chatter, priority):
    cluster = NotifyCluster((0,))
    (host,) = cluster.first
    for _ in range(30):
        cluster.post(host, priority=chatter)
        cluster.run(2)
    cluster.wait_for(cluster.post(host, "smoke in the garage", priority=priority), 0.5)
    assert cluster.receiver.texts()[-1] == "smoke in the garage"


@pytest.mark.heavy
@pytest.mark.parametrize(("topic", "tag"), [("jobs", FAILED_TAG), ("nodes", DOWN_TAG)])
def test_no_gap_grows_for_first_alarms_or_machines(topic, tag):
    cluster = NotifyCluster((0,))
    for n in range(2 * BURST):
        cluster.wait_for(cluster.post(cluster.first[0], "trouble", topic, series=f"n{n}", tags=tag), 6.5)


def test_an_urgent_failure_does_not_wait_behind_other_failures():
    cluster = NotifyCluster((0,))
    (host,) = cluster.first
    for n in range(BURST + 2):
        cluster.post(host, "failed", "jobs", series=f"n{n}", tags=FAILED_TAG)
        cluster.run(0.3)
    cluster.wait_for(cluster.post(host, "hot", "room", series="a", tags=FAILED_TAG, priority="urgent"), 0.5)


@pytest.mark.heavy
def test_the_daily_count_covers_all_destinations_at_ntfy_sh_and_survives_the_sender(monkeypatch):
    monkeypatch.setattr("node.apps.alerts.notify.daily_limit.REQUESTS_MAX", 20)
    monkeypatch.setattr("node.apps.alerts.notify.daily_limit.BUDGET_MIN", 0)
    cluster = NotifyCluster(url=NTFY_SH, ttl_s=DAY_S)
    cluster.add_rule("tablet", NTFY_SH + "2")
    cluster.add_rule("own", NTFY)
    sender, other, _ = cluster.in_line()
    post_for(cluster, other, 5)
    cluster.stop(sender)
    cluster.run(10)
    got = cluster.receiver.got
    assert len(got["own"]) == 10
    assert 8 <= len(got["phone"]) + len(got["tablet"]) <= 14
    assert other.view().reason is Reason.DAILY_LIMIT
    cluster.wait_for(cluster.post(other, "smoke", priority="urgent"), 1)


def spend(monkeypatch, requests):
    """Return a cluster and its node, which has sent so many first alarms since midnight. 20 may go."""
    monkeypatch.setattr("node.apps.alerts.notify.daily_limit.REQUESTS_MAX", 20)
    monkeypatch.setattr("node.apps.alerts.notify.daily_limit.BUDGET_MIN", 0)
    cluster = NotifyCluster((0,), NTFY_SH, ttl_s=DAY_S)
    (host,) = cluster.first
    cluster.skip(DAY_S - host.wall_ms() / 1000 % DAY_S)
    cluster.run(5)
    for n in range(requests):
        cluster.wait_for(cluster.post(host, "failed", "jobs", series=f"n{n}", tags=FAILED_TAG), 6.5)
    return cluster, host


def test_first_alarms_spend_what_the_daily_count_keeps_from_chatter(monkeypatch):
    cluster, host = spend(monkeypatch, 17)
    chatter = cluster.post(host, priority="high")
    cluster.run(10)
    assert chatter not in cluster.receiver.records()
    cluster.wait_for(cluster.post(host, "smoke", priority="urgent"), 1)


def test_the_last_requests_of_a_day_go_to_first_alarms_and_are_spread_until_midnight(monkeypatch):
    cluster, host = spend(monkeypatch, 17)
    for n in range(2):
        cluster.wait_for(cluster.post(host, "down", "nodes", series=f"nas{n}", tags=DOWN_TAG), 1)
    alarm = cluster.post(host, "failed", "jobs", series="last", tags=FAILED_TAG)
    cluster.run(10)
    assert host.view().reason is Reason.DAILY_LIMIT
    cluster.skip(DAY_S / 2)
    cluster.wait_for(alarm, 10)


def test_on_a_spent_day_a_machines_notice_goes_at_once_and_a_first_alarm_at_midnight(monkeypatch):
    cluster, host = spend(monkeypatch, 17)
    cluster.skip(DAY_S / 2)
    for n in range(4):
        cluster.wait_for(cluster.post(host, "down", "nodes", series=f"nas{n}", tags=DOWN_TAG), 5)
    alarm = cluster.post(host, "failed", "jobs", series="last", tags=FAILED_TAG)
    cluster.run(10)
    assert host.view().reason is Reason.DAILY_LIMIT
    cluster.skip(DAY_S / 2)
    cluster.wait_for(alarm, 10)


@pytest.mark.heavy
def test_days_of_flood_and_heartbeats_stay_under_the_250_of_ntfy_sh(monkeypatch):
    idle_rarely(monkeypatch, 600.0)
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 30.0)
    cluster = NotifyCluster((0, 700), NTFY_SH, ttl_s=DAY_S)
    cluster.add_rule("house", f"{NTFY_SH}/house?in=45m", every_ms=900_000)
    host, got = cluster.first[0], cluster.receiver.got
    midnight_s = cluster.world.now_s - host.wall_ms() / 1000 % DAY_S + DAY_S
    cluster.run(midnight_s - cluster.world.now_s)
    for step in range(24 * 12):
        cluster.post(host, priority=str(1 + step % 5))
        cluster.post(host, "flaps", "nodes", series="pi", tags=(DOWN_TAG, RECOVERED_TAG)[step % 2])
        cluster.post(host, "failed", "jobs", series=f"job{step}", tags=FAILED_TAG)
        if step % 24 == 12:
            cluster.wait_for(cluster.post(host, "down", "nodes", series=f"nas{step}", tags=DOWN_TAG), 1)
        cluster.run(300)
    cluster.run(600)
    days = Counter((each.at_s - midnight_s) // DAY_S for each in got["phone"] + got["house"])
    assert 200 < days[0] < 250
    assert not cluster.receiver.repeats()
    assert host.view().waiting == 0


@pytest.mark.heavy
def test_a_day_of_chatter_at_ntfy_sh_holds_up_no_first_alarm_and_nothing_urgent(monkeypatch):
    idle_rarely(monkeypatch, 600.0)
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 30.0)
    cluster = NotifyCluster((0,), NTFY_SH, ttl_s=DAY_S)
    cluster.add_rule("house", f"{NTFY_SH}/house?in=45m", every_ms=900_000)
    (host,) = cluster.first
    for step in range(24 * 12):
        for priority in ("min", "low", "default"):
            cluster.post(host, priority=priority)
        if step % 24 == 23:
            cluster.wait_for(cluster.post(host, "failed", "jobs", series=f"job{step}", tags=FAILED_TAG), 1)
            cluster.wait_for(cluster.post(host, "smoke", priority="urgent"), 1)
        cluster.run(300)
    cluster.run(DAY_S / 2)
    each_came_once(cluster)
