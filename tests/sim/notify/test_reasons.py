"""Each reason not to send, from the situation that causes it."""

from node.apps.alerts.notify.rate_limit import BURST
from node.apps.alerts.notify.reasons import Reason
from node.delivery.failure import Failure
from tests.sim.lasting.cluster import every
from tests.sim.notify.cluster import WEBHOOK, NotifyCluster


def reasons_within(cluster, host, seconds, rule="phone"):
    """Return the reasons that a node gives during that time, in order."""
    seen = []
    for _ in range(round(seconds / 0.01)):
        cluster.run(0.01)
        reason = host.view(rule).reason
        if seen[-1:] != [reason]:
            seen.append(reason)
    return seen


def test_one_node_sends_and_the_others_leave_it_to_that_one():
    cluster = NotifyCluster()
    sender, other, _ = cluster.in_line()
    cluster.receiver.loses_answers = True
    assert sender.view().reason is Reason.IDLE
    cluster.post(other)
    cluster.run(1)
    assert sender.view().reason is Reason.SENDING
    assert other.view().reason is Reason.NOT_SENDER


def test_the_next_node_settles_when_the_sender_dies():
    cluster = NotifyCluster()
    sender, second, _ = cluster.in_line()
    cluster.stop(sender, "power")
    cluster.post(second)
    seen = reasons_within(cluster, second, 10)
    assert seen[:2] == [Reason.NOT_SENDER, Reason.SETTLING]
    assert seen[-2:] == [Reason.SENDING, Reason.IDLE]


def test_a_node_that_loses_a_link_waits_for_it():
    cluster = NotifyCluster()
    sender, _, last = cluster.in_line()
    cluster.stop(last)
    cluster.run(0.2)
    cluster.post(sender)
    assert reasons_within(cluster, sender, 3) == [Reason.COMPARING, Reason.SENDING, Reason.IDLE]


def test_a_failure_makes_its_node_back_off():
    cluster = NotifyCluster((0,))
    (host,) = cluster.first
    cluster.receiver.refusals["phone"] = Failure("503", unreachable=True)
    cluster.post(host)
    assert reasons_within(cluster, host, 0.4) == [Reason.SENDING, Reason.BACKING_OFF]


def test_every_node_names_a_pause_that_the_service_has_asked_for():
    cluster = NotifyCluster()
    cluster.receiver.refusals["phone"] = Failure("429", unreachable=True, pause_s=40)
    cluster.post(cluster.first[0])
    cluster.run(5)
    assert {host.view().reason for host in cluster.first} == {Reason.RETRY_AFTER}


def test_every_node_names_the_rate_limit():
    cluster = NotifyCluster()
    for _ in range(BURST + 1):
        cluster.post(cluster.first[0])
        cluster.run(0.3)
    assert {host.view().reason for host in cluster.first} == {Reason.RATE_LIMITED}


def test_a_node_that_starts_catches_up_and_holds_back_what_arrives_late():
    cluster = NotifyCluster()
    first, second, _ = cluster.first
    cluster.receiver.is_unreachable = True
    cluster.post(first)
    cluster.stop(second)
    cluster.run(5)
    seen = reasons_within(cluster, cluster.start(second.machine), 5)
    assert seen[0] is Reason.CATCHING_UP
    assert Reason.LATE_RECORD in seen


def test_a_laptop_that_is_away_holds_back_alarms_and_heartbeats():
    cluster = NotifyCluster(url=WEBHOOK, laptops=[2])
    cluster.add_rule("outside", every_ms=10_000)
    home, _, laptop = cluster.first
    cluster.define(home, "jobs/a", every(15))
    cluster.run(1)
    cluster.cut(laptop)
    cluster.run(30)
    assert laptop.view().reason is Reason.AWAY
    assert laptop.view("outside").reason is Reason.AWAY


def test_heartbeats_name_the_failure_of_another_destination(monkeypatch):
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.FAILING_MS", 1_000)
    cluster = NotifyCluster((0,))
    cluster.add_rule("outside", every_ms=10_000)
    (host,) = cluster.first
    cluster.receiver.refusals["phone"] = Failure("401", unreachable=True)
    cluster.post(host)
    cluster.run(15)
    assert host.view("outside").reason is Reason.OTHER_FAILING
