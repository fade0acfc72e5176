"""A pause delays a failure."""

import pytest

from tests.node.apps.values.histories import history_of
from tests.sim.lasting.cluster import DAY_S, CheckCluster, every

NAME = "jobs/a"


def defined(within_s=8 * DAY_S):
    cluster = CheckCluster((0, 300))
    cluster.define(cluster.first[0], NAME, every(within_s))
    cluster.run(1)
    return cluster, *cluster.first


def fail_in_a_pause(cluster, host, seconds):
    cluster.hold(host, "jobs/", seconds)
    for text in ("first try", "disk full"):
        cluster.run(1)
        cluster.ping(host, NAME, text)
    cluster.run(5)


def texts(host):
    return [value.raw for value in reversed(history_of(host.values, NAME))]


@pytest.mark.heavy
@pytest.mark.parametrize("ends", ["by itself", "by resume"])
def test_the_last_failure_is_posted_once_when_the_pause_ends(ends):
    cluster, a, b = defined()
    fail_in_a_pause(cluster, a, 15 if ends == "by itself" else 3_000)
    assert texts(b) == []
    cluster.stop(a)
    if ends == "by resume":
        cluster.release(b, "jobs/")
    cluster.run(15)
    assert texts(b) == ["disk full"]
    a = cluster.start(a.machine)
    cluster.hold(b, "jobs/", 5)
    cluster.run(15)
    cluster.ping(a, NAME)
    cluster.run(1)
    assert texts(b) == ["disk full", "back"]


def test_a_failure_outlives_its_text():
    cluster, a, _ = defined()
    fail_in_a_pause(cluster, a, 2 * DAY_S)
    a, b = cluster.blackout(3 * DAY_S)
    cluster.run(15)
    assert texts(b) == ["jobs/a failed during a pause"]
    assert {a.state(NAME), b.state(NAME)} == {"failed"}
    cluster.ping(a, NAME)
    cluster.run(1)
    assert cluster.standing() == ["failed", "back"]


def test_a_failure_that_ends_within_the_pause_is_never_posted_and_gets_no_recovery():
    cluster, a, b = defined()
    fail_in_a_pause(cluster, a, 15)
    cluster.ping(b, NAME)
    cluster.run(20)
    assert cluster.said() == []


def test_a_check_that_had_failed_before_the_pause_does_not_ring_again():
    cluster, a, b = defined()
    cluster.ping(a, NAME, "broken")
    fail_in_a_pause(cluster, a, 15)
    cluster.run(20)
    assert texts(b) == ["broken"]


def test_an_alarm_from_before_the_pause_gets_its_recovery_after_held_failures():
    cluster, a, _ = defined(within_s=900)
    a, b = cluster.blackout(900)
    cluster.run(10)
    cluster.hold(a, "jobs/", DAY_S)
    cluster.ping(a, NAME, "broken")
    cluster.run(1)
    a, b = cluster.blackout(700)  # the alarm's record expires
    cluster.run(10)
    cluster.ping(b, NAME)
    assert cluster.said() == ["alarm", "back"]


def test_retracting_the_check_erases_the_held_text():
    cluster, a, b = defined()
    fail_in_a_pause(cluster, a, 15)
    cluster.end(b, NAME)
    cluster.run(20)
    assert not {"first try", "disk full"} & {record.raw for record in a.journal()}
    assert cluster.said() == []
