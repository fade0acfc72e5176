"""The cause of a wait never ends, and the phone rings all the same."""

import pytest

from cluster.protocol import engine_io as io
from cluster.registry.machines import ABSENCE
from node.apps.alerts.members.notices import Absence
from node.apps.alerts.notify.reasons import Reason
from node.delivery.failure import Failure
from storage import StoreLimits
from tests.sim.lasting.cluster import DAY_S
from tests.sim.later.cluster import HOUR_S
from tests.sim.notify.cluster import NotifyCluster
from tests.sim.notify.house import House


@pytest.fixture(autouse=True)
def _poll_rarely(monkeypatch):
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 1.0)
    monkeypatch.setattr("node.apps.alerts.members.monitor.POLL_S", 1.0)


def rings_within(house, seconds, text):
    return house.world.run_until(lambda: any(text in each for each in house.phone()), seconds, 1.0)


def alone():
    cluster = NotifyCluster((0,), ttl_s=DAY_S)
    return cluster, cluster.first[0]


def minutes_until_next_try(cluster, step):
    """Let the wall clock jump by `step` minutes at a time, until the service gets another request."""
    tries = cluster.receiver.tries["phone"]
    count = len(tries)
    for minutes in range(0, 12 * step, step):
        cluster.run(4)
        if len(tries) > count:
            return minutes
        cluster.skip(60 * step)
    pytest.fail("the service gets no further request")


# --- the sender -------------------------------------------------------------------------------------------


def test_a_flood_that_never_ends_gets_a_message_every_half_hour():
    cluster, host = alone()
    waits = []
    for _ in range(50):
        cluster.post(host)
        waits.append(minutes_until_next_try(cluster, step=15))
    assert max(waits) == 30


def test_a_service_that_asks_for_a_year_of_silence_gets_the_alert_after_six_hours():
    cluster, host = alone()
    cluster.receiver.refusals["phone"] = Failure("429", unreachable=True, pause_s=365 * DAY_S)
    record = cluster.post(host)
    cluster.run(2)
    cluster.receiver.refusals.clear()
    assert minutes_until_next_try(cluster, step=60) == 6 * 60
    assert cluster.receiver.records() == [record]


def test_a_service_that_always_refuses_is_tried_every_minute():
    cluster, host = alone()
    cluster.receiver.refusals["phone"] = Failure("503", status=503)
    cluster.post(host)
    cluster.run(130)
    cluster.receiver.tries.clear()
    cluster.run(130)
    assert len(cluster.receiver.tries["phone"]) == 2


def test_a_service_that_never_answers_is_tried_every_ten_minutes():
    cluster, host = alone()
    cluster.receiver.hanging.add("phone")
    cluster.post(host)
    for _ in range(8):
        cluster.run(80)  # The request times out, and the pause after any failure passes.
        minutes = minutes_until_next_try(cluster, step=5)
    assert minutes == 10


def test_a_full_node_sends_out_of_turn_after_30_s_if_the_sender_never_connects():
    house = House((0, 0), limits={1: StoreLimits(records_max=40)})
    nas, pi = house.first
    house.receiver.unreachable.add(nas.machine)
    house.post(pi, "smoke")
    house.fill(pi, 500)
    assert house.world.run_until(lambda: pi.view().reason is Reason.NOT_SENDER, 5)
    assert not rings_within(house, 20, "smoke")
    assert rings_within(house, 20, "smoke")


def test_a_machine_that_stays_away_is_reported_after_the_way_out_is_back():
    house = House((0, 0))
    house.receiver.is_unreachable = True
    house.stop(house.first[1])
    house.run(30)
    house.receiver.is_unreachable = False
    assert house.world.run_until(lambda: house.first[0].view().reason is Reason.RELINKING, 30)
    assert rings_within(house, 60, "pi is down")


def test_machines_that_crash_in_turn_do_not_hold_back_the_notices_of_the_dead():
    """One of them is always missing, so a further notice always seems about to come."""
    house = House((0,) * 6, laptops=[5])
    _, pi, vps, away, running, _ = house.first
    for host in (pi, vps, away):
        house.stop(host)
    for turn in range(8):  # A death is noticed within 10 s, and its notice waits up to 25 s.
        house.run(5)
        if turn == 4:
            assert house.phone() == []
        house.stop(running)
        away, running = running, house.start(away.machine)
    assert rings_within(house, 2, "pi and vps are down")


# --- the monitor ------------------------------------------------------------------------------------------


def restart_without_sending_entries(house, host):
    """Its peers then wait for its registry, so their comparisons with it never end."""
    house.stop(host)
    house.receiver.unreachable.add(host.machine)
    host = house.start(host.machine)
    carry_out = host._carry_out
    host._carry_out = lambda effect: isinstance(effect, io.SendEntries) or carry_out(effect)


@pytest.mark.parametrize("ttl_s", [DAY_S, 120])
def test_a_death_is_told_although_the_comparison_with_a_peer_never_ends(ttl_s):
    """With the short TTL, the absence is written anew several times during the wait."""
    house = House(laptops=[2], ttl_s=ttl_s)
    _, pi, laptop = house.first
    restart_without_sending_entries(house, laptop)
    house.stop(pi)
    assert not rings_within(house, 300, "pi is down")
    assert rings_within(house, 90, "pi is down")


def test_a_return_is_told_although_the_comparison_with_a_peer_never_ends():
    house = House(laptops=[2], ttl_s=DAY_S)
    _, pi, laptop = house.first
    house.stop(pi)
    assert rings_within(house, 20, "pi is down")
    restart_without_sending_entries(house, laptop)
    house.start(pi.machine)
    assert not rings_within(house, 300, "pi is back")
    # The start and the sender wait for that peer too.
    assert rings_within(house, 150, "pi is back")


def test_a_wait_that_a_peer_has_ended_does_not_shorten_the_next_one():
    house = House(laptops=[2], ttl_s=DAY_S)
    nas, pi, laptop = house.first
    table = pi.engine.registry_table
    restart_without_sending_entries(house, laptop)
    house.run(20)
    key = f"{ABSENCE}/{pi.engine.machines.own_id}"
    absence = Absence(pi.address, pi.wall_ms(), unseen=False, due_at=pi.wall_ms(), text="pi is down")
    for _ in range(2):
        nas.write([table.edit(key, absence, nas.wall_ms())])
        house.run(10)
        assert table.of_kind(ABSENCE)
        nas.write([table.tombstone(key, nas.wall_ms())])
        house.run(300)  # The first wait would have ended by now.


def test_a_death_is_told_although_the_first_observers_never_report_it():
    house = House((0,) * 5)
    *first, _, last = house.first
    for host in first:
        host.admission.clock_error = lambda wall_ms: "the clock is wrong"
    house.stop(last)
    assert rings_within(house, 20, f"{last.address} is down")


def test_a_death_does_not_wait_for_a_clock_that_was_set_back_to_catch_up():
    house = House((0, 0), ttl_s=DAY_S)
    nas, pi = house.first
    house.stop(pi)
    assert house.world.run_until(lambda: nas.engine.registry_table.of_kind(ABSENCE), 10)
    house.skip(-HOUR_S)
    assert rings_within(house, 90, "pi is down")
