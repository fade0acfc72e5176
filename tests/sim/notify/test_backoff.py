"""The cluster backs off as one from a service that refuses, and each node alone if it cannot connect."""

import pytest

from node.apps.alerts.notify.relinking import RELINK_S_MAX
from node.delivery.failure import Failure
from tests.sim.notify.cluster import NTFY, WEBHOOK, NotifyCluster
from tests.sim.notify.house import House

UNAVAILABLE = Failure("503", unreachable=True, status=503)
FORBIDDEN = Failure("403", status=403)


@pytest.mark.heavy
@pytest.mark.parametrize(("count", "tries"), [(1, 7), (4, 10)])
def test_a_service_that_refuses_gets_one_try_from_each_node_and_then_those_of_one(count, tries):
    cluster = NotifyCluster([20_000 * (n % 2) for n in range(count)])
    cluster.receiver.refusals["phone"] = UNAVAILABLE
    record = cluster.post(cluster.first[0])
    cluster.run(100)
    assert len(cluster.receiver.tries["phone"]) == tries
    cluster.receiver.refusals.clear()
    cluster.run(65)
    assert cluster.receiver.records() == [record]


def test_the_node_that_the_service_accepts_gets_its_try_at_once():
    cluster = NotifyCluster((0, 0, 0, 0))
    *refused, accepted = cluster.in_line()
    cluster.receiver.refusals_of = {host.machine: FORBIDDEN for host in refused}
    cluster.wait_for(cluster.post(accepted), 1.5)


def test_nodes_that_cannot_connect_do_not_lengthen_the_pause_of_the_others():
    cluster = NotifyCluster()
    connected, *others = cluster.in_line()
    cluster.receiver.unreachable = {host.machine for host in others}
    cluster.receiver.refusals["phone"] = UNAVAILABLE
    record = cluster.post(connected)
    cluster.run(1)
    cluster.receiver.refusals.clear()
    cluster.wait_for(record, 6)


@pytest.mark.heavy
def test_a_node_that_cannot_connect_does_not_wait_for_the_pauses_of_all_refused_nodes():
    cluster = NotifyCluster((0, 0, 0, 0))
    accepted, *refused = cluster.in_line()
    cluster.receiver.refusals_of = {host.machine: FORBIDDEN for host in refused}
    cluster.receiver.unreachable.add(accepted.machine)
    record = cluster.post(accepted)
    cluster.run(150)
    assert cluster.world.run_until(lambda: accepted.sender().is_busy, 200, 0.5)
    cluster.receiver.unreachable.clear()
    cluster.wait_for(record, 80)  # the open request, and one pause


def test_the_refusals_of_one_message_count_on_all_nodes():
    """If each node had to be refused three times, the others would wait for a minute of shared pauses."""
    cluster = NotifyCluster((0, 0, 0, 0))
    cluster.receiver.banned.add("spam")
    cluster.post(cluster.first[0], "spam")
    cluster.run(0.01)
    cluster.wait_for(cluster.post(cluster.first[0]), 6)


@pytest.mark.heavy
def test_a_success_gives_each_node_its_try_back():
    cluster = NotifyCluster()
    receiver = cluster.receiver
    receiver.refusals["phone"] = UNAVAILABLE
    record = cluster.post(cluster.first[0])
    cluster.run(20)
    receiver.refusals.clear()
    cluster.wait_for(record, 20)
    cluster.run(1)
    *refused, accepted = cluster.in_line()
    receiver.refusals_of = {host.machine: FORBIDDEN for host in refused}
    cluster.wait_for(cluster.post(accepted), 1)


@pytest.mark.heavy
@pytest.mark.parametrize("url", [NTFY, WEBHOOK])
def test_a_message_whose_answers_come_too_late_lets_others_go_first_and_is_repeated_rarely(monkeypatch, url):
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 2.0)
    cluster = NotifyCluster((0, 0), url, ttl_s=3_600)
    host, receiver = cluster.first[0], cluster.receiver
    receiver.loses_answers = True
    cluster.post(host, "first")
    cluster.run(1)
    cluster.post(host, "second")
    cluster.run(150)
    assert receiver.texts() == ["first"] * 3 + ["second"] * 3
    cluster.run(300)
    assert len(receiver.texts()) <= 9
    receiver.loses_answers = False
    cluster.wait_for(cluster.post(host), 16)
    cluster.run(5)
    assert host.view().waiting == 0


@pytest.mark.heavy
def test_after_a_long_hang_a_message_is_repeated_every_ten_minutes(monkeypatch):
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 2.0)
    cluster = NotifyCluster((0,), ttl_s=7_200)
    cluster.receiver.loses_answers = True
    cluster.post(cluster.first[0])
    cluster.run(2_400)
    *_, before_s, last_s = cluster.receiver.tries["phone"]
    assert 600 <= last_s - before_s <= 620
    cluster.receiver.loses_answers = False
    cluster.run(600)
    assert cluster.first[0].view().waiting == 0


def test_one_lost_answer_after_many_refusals_causes_no_long_pause(monkeypatch):
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 1.0)
    cluster = NotifyCluster((0,))
    receiver = cluster.receiver
    receiver.refusals["phone"] = FORBIDDEN
    record = cluster.post(cluster.first[0])
    cluster.run(100)
    receiver.refusals["phone"] = Failure("no answer", unreachable=True, timed_out=True)
    cluster.run(50)
    receiver.refusals.clear()
    cluster.wait_for(record, 62)


@pytest.fixture
def house_after_a_hang(monkeypatch):
    """The service answers again, but the next repeat of the message "old" is half an hour away."""
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 1.0)
    monkeypatch.setattr("node.apps.alerts.notify.retry.UNANSWERED_BACKOFF", (1_800.0, 1_800.0, 2.0))
    house = House((0, 0), ttl_s=3_600)
    house.receiver.loses_answers = True
    house.post(house.first[0], "old")
    house.run(70)
    house.receiver.loses_answers = False
    assert house.receiver.texts() == ["old"] * 3
    return house


def test_a_new_message_does_not_wait_for_the_repeat_of_an_unanswered_one(house_after_a_hang):
    house = house_after_a_hang
    house.wait_for(house.post(house.first[0]), 2)


def test_an_alarm_that_waits_for_a_connection_does_not_wait_for_that_repeat_either(house_after_a_hang):
    house = house_after_a_hang
    receiver = house.receiver
    survivor, dead = house.first
    receiver.is_unreachable = True
    house.stop(dead, "power")
    assert house.world.run_until(lambda: survivor.view().last_error == "cannot connect", 60, 0.5)
    receiver.is_unreachable = False
    house.run(RELINK_S_MAX + 10)
    assert any(text.startswith(f"{dead.address} is down") for text in receiver.texts())
