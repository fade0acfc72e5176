"""Stories about the line of senders."""

from itertools import pairwise

import pytest

from node.delivery.failure import Failure
from storage import StoreLimits
from tests.sim.lasting.cluster import DAY_S, every
from tests.sim.notify.cluster import WEBHOOK, NotifyCluster
from tests.sim.notify.steps import each_came_once, idle_rarely, post_for
from validator.series import DOWN_TAG, FAILED_TAG, RECOVERED_TAG

# --- the line -------------------------------------------------------------------------------------------


def test_the_next_node_sends_within_10_s_of_the_plug():
    cluster = NotifyCluster()
    sender, _, last = cluster.in_line()
    cluster.stop(sender, "power")
    cluster.wait_for(cluster.post(last), 10)
    cluster.start(sender.machine)
    cluster.run(20)
    each_came_once(cluster)


def test_a_node_that_cannot_reach_the_receiver_gives_way():
    cluster = NotifyCluster()
    sender, *others = cluster.in_line()
    cluster.receiver.unreachable.add(sender.machine)
    cluster.wait_for(cluster.post(sender), 3.5)
    cluster.wait_for(cluster.post(sender), 0.5)
    cluster.run(1)
    assert cluster.in_line() == [*others, sender]
    assert sender.view().state == "up"
    each_came_once(cluster)


@pytest.mark.heavy
@pytest.mark.parametrize(("have_all_failed", "state"), [(False, "up"), (True, "failing")])
def test_a_node_that_was_offline_does_not_leave_the_rule_failing(have_all_failed, state):
    """Its alert has expired when it returns, so no later request ends the failure."""
    cluster = NotifyCluster()
    sender, _, shop = cluster.in_line()
    cluster.cut(shop)
    cluster.receiver.unreachable.add(shop.machine)
    cluster.post(shop, ttl="30")
    if have_all_failed:
        cluster.receiver.is_unreachable = True
        cluster.post(sender, ttl="30")
    cluster.run(25)
    assert shop.view().state == "failing"
    cluster.run(15)
    cluster.heal()
    cluster.run(40)
    assert sender.view().last_error == "cannot connect"
    assert [(host.view().state, host.view().waiting) for host in cluster.first] == [(state, 0)] * 3


@pytest.mark.heavy
def test_nothing_is_lost_while_the_receiver_is_away():
    cluster = NotifyCluster()
    cluster.receiver.is_unreachable = True
    post_for(cluster, cluster.first[0], 120, gap_s=20)
    assert {(host.view().state, host.view().waiting) for host in cluster.first} == {("failing", 6)}
    cluster.receiver.is_unreachable = False
    cluster.wait_for(cluster.posts[-1], 80)
    assert cluster.receiver.records() == cluster.posts


@pytest.mark.heavy
@pytest.mark.parametrize("disk", [True, False], ids=["restarted", "new"])
def test_a_node_that_starts_repeats_nothing_and_displaces_nobody(disk):
    cluster = NotifyCluster(url=WEBHOOK)
    for _ in range(3):
        sender, *others = cluster.in_line()
        record = cluster.post(sender)
        assert cluster.world.run_until(lambda: record in cluster.receiver.records(), 2)  # noqa: B023
        cluster.finish(sender)  # the answer is still on its way
        post_for(cluster, others[0], 2)
        if not disk:
            cluster._disks[sender.machine] = (), cluster._disks[sender.machine][1]
            del cluster._registries[sender.machine]
        new = cluster.start(sender.machine)
        post_for(cluster, others[0], 8, gap_s=1)
        assert cluster.in_line() == [*others, new], "displaced"
    each_came_once(cluster)


@pytest.mark.heavy
def test_a_sender_that_wakes_goes_to_the_end_of_the_line():
    cluster = NotifyCluster(url=WEBHOOK)
    sender, *others = cluster.in_line()
    cluster.pause(sender, suspend=True)
    post_for(cluster, others[0], 15, gap_s=1)
    cluster.resume(sender)
    post_for(cluster, others[0], 15, gap_s=1)
    assert cluster.in_line() == [*others, sender], "displaced"
    each_came_once(cluster)


def test_a_sender_that_stalls_keeps_its_place_until_its_request_has_ended():
    cluster = NotifyCluster()
    sender, *others = cluster.in_line()
    cluster.receiver.thinks_s = 12
    cluster.wait_for(cluster.post(sender), 1)
    cluster.pause(sender, suspend=True)
    cluster.run(3.5)
    cluster.resume(sender)
    cluster.run(15)
    assert cluster.in_line() == [*others, sender]
    each_came_once(cluster)


@pytest.mark.heavy
def test_a_sender_that_returns_from_a_split_waits_for_the_receipts():
    cluster = NotifyCluster(url=WEBHOOK)
    sender, other, _ = cluster.in_line()
    cluster.cut(sender)
    cluster.run(10)
    for _ in range(300):
        cluster.post(other, "long " * 2_000)
    cluster.run(60)
    cluster.heal()
    cluster.run(60)
    assert len(sender.listing()) == 300
    each_came_once(cluster)


@pytest.mark.heavy
def test_retry_after_binds_all_nodes():
    cluster = NotifyCluster()
    sender, receiver = cluster.in_line()[0], cluster.receiver
    receiver.refusals["phone"] = Failure("429", unreachable=True, pause_s=40)
    record = cluster.post(sender)
    cluster.run(1)
    receiver.refusals.clear()
    cluster.stop(sender)
    cluster.start(sender.machine)
    cluster.wait_for(record, 41)
    refused_s, accepted_s = receiver.tries["phone"]
    assert accepted_s - refused_s >= 40


@pytest.mark.heavy
def test_a_receipt_outlives_a_record_from_a_clock_that_is_ahead():
    """A receipt with the sender's time would expire 40 s before the record, and a restart forgets it."""
    cluster = NotifyCluster((0, 0, 40_000), ttl_s=120)
    ahead = cluster.first[2]
    cluster.receiver.unreachable.add(ahead.machine)
    record = cluster.post(ahead)
    cluster.wait_for(record, 5)
    cluster.run(121)
    restarted = cluster.blackout(0, "leave")
    cluster.run(20)
    assert restarted[0].store.has(record.digest)
    assert cluster.is_lined_up()
    each_came_once(cluster)


@pytest.mark.heavy
def test_a_message_that_is_refused_holds_up_no_other():
    cluster = NotifyCluster()
    host = cluster.first[0]
    cluster.receiver.banned.add("spam")
    refused = cluster.post(host, "spam")
    cluster.wait_for(cluster.post(host), 10)
    cluster.run(35)
    cluster.wait_for(cluster.post(host), 1)
    cluster.receiver.banned.clear()
    cluster.wait_for(refused, 61)
    each_came_once(cluster)


def fill_during_an_outage(records_max, full):
    """The tickets fill what the alerts leave free."""
    cluster = NotifyCluster(limits=dict.fromkeys(full, StoreLimits(records_max=records_max)))
    cluster.receiver.is_unreachable = True
    for _ in range(records_max - 3):
        cluster.post(cluster.first[1])
    cluster.run(15)
    cluster.receiver.is_unreachable = False
    return cluster


@pytest.mark.heavy
def test_full_stores_keep_the_receipts_in_their_reserve():
    cluster = fill_during_an_outage(400, (0, 1, 2))
    cluster.run(100)
    each_came_once(cluster)


@pytest.mark.heavy
def test_nothing_is_lost_when_no_store_has_room_for_a_ticket():
    """There is none for a receipt either, so each node may send."""
    cluster = fill_during_an_outage(20, (0, 1, 2))
    cluster.wait_for(cluster.posts[-1], 70)
    assert cluster.receiver.records()[:17] == cluster.posts


@pytest.mark.heavy
def test_a_full_node_sends_if_no_other_can():
    cluster = fill_during_an_outage(400, (1,))
    cluster.receiver.unreachable = {cluster.machines[0], cluster.machines[2]}
    cluster.wait_for(cluster.posts[-1], 70)
    cluster.receiver.unreachable.clear()
    cluster.run(65)
    each_came_once(cluster)


# --- what is sent ---------------------------------------------------------------------------------------


def test_a_retracted_record_is_skipped():
    cluster = NotifyCluster()
    cluster.receiver.is_unreachable = True
    host = cluster.first[0]
    retracted, kept = cluster.post(host), cluster.post(host)
    cluster.run(1)
    host.admission.retract(retracted.id, None, host.wall_ms())
    cluster.receiver.is_unreachable = False
    cluster.run(10)
    assert cluster.receiver.records() == [kept]
    assert [each.view().waiting for each in cluster.first] == [0, 0, 0]


def test_a_value_is_skipped_after_a_newer_one():
    cluster = NotifyCluster()
    sender, _, last = cluster.in_line()
    cluster.cut(last)
    cluster.receiver.unreachable.add(last.machine)
    old = cluster.post(last, "open", series="door")
    cluster.run(10)
    cluster.post(sender, "shut", series="door")
    cluster.heal()
    cluster.run(40)
    assert sender.store.has(old.digest)
    assert cluster.receiver.texts() == ["shut"], "out of order"


def test_min_priority_judges_a_recovery_by_its_alarm():
    cluster = NotifyCluster()
    cluster.add_rule("pager", min_priority=4)
    host = cluster.first[0]
    cluster.define(host, "jobs/quiet", every(10))
    cluster.post(host, "nas is down", "nodes", series="nas", tags=DOWN_TAG, priority="high")
    cluster.run(13)
    cluster.ping(host, "jobs/quiet")
    cluster.post(host, "nas is back", "nodes", series="nas", tags=RECOVERED_TAG)
    cluster.run(3)
    assert len(cluster.receiver.texts()) == 4
    assert cluster.receiver.texts("pager") == ["nas is down", "nas is back"]


def run_apart(cluster, host):
    """The job reports on time to another node, while `host` is cut off for 30 s."""
    home = next(each for each in cluster.first if each is not host)
    cluster.define(home, "jobs/a", every(15))
    cluster.run(1)
    cluster.cut(host)
    for step in range(24):
        cluster.run(5)
        cluster.ping(home, "jobs/a")
        if step == 5:
            cluster.heal()
    assert (cluster.said(), cluster.standing()) == (["alarm"], [])


@pytest.mark.heavy
def test_an_alarm_that_proves_false_is_corrected_once():
    cluster = NotifyCluster()
    run_apart(cluster, cluster.first[2])
    assert cluster.receiver.texts() == ["missing", "jobs/a reports again"]


@pytest.mark.heavy
def test_a_laptop_that_is_away_accuses_nobody():
    cluster = NotifyCluster(laptops=[2])
    run_apart(cluster, cluster.first[2])
    assert cluster.receiver.texts() == []


# --- floods ---------------------------------------------------------------------------------------------


@pytest.mark.heavy
def test_a_webhook_gets_every_record_of_a_flood_and_a_phone_gets_summaries():
    cluster = NotifyCluster(url=WEBHOOK)
    cluster.add_rule("chat")
    post_for(cluster, cluster.first[0], 5, gap_s=0.1)
    cluster.run(15)
    assert [each.message.record for each in cluster.receiver.got["phone"]] == cluster.posts
    assert len(cluster.receiver.records("chat")) == 50
    assert len(cluster.receiver.got["chat"]) <= 12


@pytest.mark.heavy
@pytest.mark.parametrize(("topic", "tag"), [("jobs", FAILED_TAG), ("nodes", DOWN_TAG)])
def test_a_first_alarm_goes_at_once_while_others_repeat_theirs(monkeypatch, topic, tag):
    idle_rarely(monkeypatch, 600.0)
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 30.0)
    cluster = NotifyCluster((0, 700), ttl_s=DAY_S)
    host = cluster.first[0]
    for hour in range(8):
        for step in range(4):
            cluster.post(host, "flaps", topic, series="hourly", tags=(tag, RECOVERED_TAG)[step % 2])
            cluster.run(60)
        cluster.post(host, "again", topic, series="stuck", tags=tag)
        cluster.run(1)
        if hour in (4, 7):
            cluster.wait_for(cluster.post(host, "first", topic, series=f"new{hour}", tags=tag), 1)
        cluster.run(3_360)


# --- heartbeats -----------------------------------------------------------------------------------------


def test_heartbeats_go_on_while_any_node_lives():
    cluster = NotifyCluster()
    cluster.add_rule("outside", every_ms=10_000)
    for host in cluster.in_line("outside"):
        cluster.run(30)
        cluster.stop(host, "power")
    times_s = [each.at_s for each in cluster.receiver.got["outside"]]
    assert all(10 <= later - earlier < 20 for earlier, later in pairwise(times_s)), times_s
    assert cluster.world.now_s - times_s[-1] < 11


@pytest.mark.heavy
def test_heartbeats_stop_while_another_rule_has_failed_for_15_minutes(monkeypatch):
    idle_rarely(monkeypatch, 10.0)
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 1.0)
    cluster = NotifyCluster((0, 700), ttl_s=DAY_S)
    cluster.add_rule("outside", every_ms=60_000)
    receiver, start_s = cluster.receiver, cluster.world.now_s
    receiver.refusals["phone"] = Failure("401", unreachable=True)
    cluster.post(cluster.first[0])
    cluster.run(20 * 60)
    assert 13.9 * 60 < receiver.got["outside"][-1].at_s - start_s < 15.1 * 60
    receiver.refusals.clear()
    cluster.run(62)
    assert receiver.got["outside"][-1].at_s > start_s + 20 * 60
    receiver.refusals["phone"] = Failure("401", unreachable=True)
    cluster.first[0].sender().request_test(cluster.first[0].now())
    cluster.run(20 * 60)
    assert cluster.first[0].view().state == "failing"
    assert receiver.got["outside"][-1].at_s > cluster.world.now_s - 62, "no alert waits, so they go on"


def test_a_test_that_fails_on_one_node_leaves_the_rule_up():
    cluster = NotifyCluster()
    first, second, third = cluster.in_line()
    cluster.receiver.unreachable.add(third.machine)
    id = first.sender().request_test(first.now())
    cluster.run(20)
    results = {first.address: "", second.address: "", third.address: "cannot connect"}
    assert first.sender().test_results(id) == results
    assert [host.view().state for host in cluster.first] == ["up"] * 3
    cluster.receiver.is_unreachable = True
    first.sender().request_test(first.now())
    cluster.run(20)
    assert [host.view().state for host in cluster.first] == ["failing"] * 3
