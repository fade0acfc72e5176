"""Full stores: alarms still ring, reports still count, and peers leave a full node in peace."""

import os

import pytest

from node.admission import PostedRecord, PostResult
from node.apps.alerts.members import health_checks
from storage import StoreLimits
from tests.sim.lasting.cluster import every
from tests.sim.notify.house import House

SMALL = StoreLimits(records_max=160)
REPORTING_S = 7_200 if os.environ.get("DAYFLY_TEST_LONG") else 60


def house_with(*small):
    return House(ttl_s=86_400, limits=dict.fromkeys(small, SMALL))


def flood(house, host, count=200, topic="logs", **fields):
    posts = [PostedRecord("a line", f"{topic}/{len(host)}-{n}", **fields) for n in range(count)]
    host.admission.submit_many(posts, host.wall_ms())
    house.run(10)


def fill_reserve(house, host):
    for n in range(20):
        done = host.admission.retract(f"unknown/{n}", None, host.wall_ms())
    assert done.result is PostResult.FULL
    house.run(2)


def heard(house):
    """Return the phone's messages, without those about the stores themselves."""
    return [text for text in house.phone() if "store" not in text]


def chain():
    """Return a house in which the small pi is the only path between the sender and another node."""
    house = house_with(1)
    pi = house.first[1]
    sender, near = (host for host in house.in_line() if host is not pi)
    house.cut(near, sender)
    house.run(40)
    flood(house, near)
    return house, near, pi, sender


@pytest.mark.heavy
def test_a_pulled_plug_rings_as_soon_as_with_empty_stores():
    def delay_s(*small):
        house = house_with(*small)
        house.run(70)
        if small:
            # Each node takes other lines, so that their stores differ for good.
            for n, host in enumerate(house.first):
                lines = [PostedRecord("x", f"logs/{n}-{i}") for i in range(200)]
                host.admission.submit_many(lines, host.wall_ms())
            house.run(90)
            fill_reserve(house, house.first[0])
        start_s = house.world.now_s
        house.stop(house.in_line()[-1], "power")
        assert house.world.run_until(lambda: any("is down" in text for text in heard(house)), 120, 0.1)
        took_s = house.world.now_s - start_s
        house.run(120)
        assert len(heard(house)) == 1
        return took_s

    assert delay_s(0, 1, 2) <= delay_s() + 2  # The time since the last ping differs.


@pytest.mark.heavy
@pytest.mark.parametrize("small", [(0, 1, 2), (0,), (1,)])
def test_reports_failures_and_alarms_count_in_full_stores(small):
    house = house_with(*small)
    nas, _, vps = house.first
    house.watch(nas, "jobs/a", every(10))
    house.run(1)
    vps.admission.submit_many([PostedRecord("x", f"logs/{n}") for n in range(200)], vps.wall_ms())
    house.run(1)
    fill_reserve(house, house.first[small[0]])
    for _ in range(REPORTING_S // 5):
        house.ping(nas, "jobs/a")
        house.run(5)
    assert heard(house) == []
    house.ping(nas, "jobs/a", "it broke")
    house.run(5)
    assert [host.state("jobs/a") for host in house.first] == ["failed"] * 3
    house.ping(nas, "jobs/a")
    house.run(120)
    assert heard(house) == ["it broke", "jobs/a reports again", "jobs/a has not reported for 10 s"]


@pytest.mark.heavy
def test_a_refused_value_still_counts_as_a_report():
    house = house_with(0, 1, 2)
    nas = house.first[0]
    house.watch(nas, "home/temp", every(20, values=True))
    flood(house, nas)
    for n in range(12):
        value = PostedRecord("21", f"home/{n}", attributes={"series": "temp"})
        assert nas.admission.submit_many([value], nas.wall_ms())[0].result is PostResult.FULL
        house.run(5)
    assert heard(house) == []
    house.run(30)
    assert len(heard(house)) == 1


@pytest.mark.heavy
def test_reports_pass_a_full_node():
    house, near, _, far = chain()
    house.watch(near, "jobs/a", every(10))
    for _ in range(12):
        plan = house.ping(near, "jobs/a")
        house.run(5)
        assert far.status("jobs/a").report.planned == plan.planned
    assert heard(house) == []


@pytest.mark.heavy
@pytest.mark.parametrize("is_sender_busy", [False, True])
def test_an_alert_that_cannot_pass_a_full_node_is_sent_by_a_node_that_has_it(is_sender_busy):
    house, near, _, sender = chain()
    house.post(near, "fire", priority="5")
    for _ in range(4):
        if is_sender_busy:
            house.post(sender)
        house.run(10)
    assert "fire" in heard(house)
    house.run(120)
    assert sorted(heard(house)) == sorted(record.raw for record in house.posts)


@pytest.mark.heavy
def test_a_clients_tags_open_no_room_also_on_a_peer():
    house = house_with(1)
    nas, pi, vps = house.first
    flood(house, nas)
    for host in (nas, pi):
        for tag in ("node-down", "command-failed", "report-missing", "recovered", "check-ended"):
            flood(house, host, 2, "nodes", attributes={"tags": tag, "series": vps.address})
    assert [record for record in pi.listing() if record.id.startswith("nodes/")] == []


@pytest.mark.heavy
def test_a_job_that_fails_without_end_leaves_room_for_a_dead_machine(monkeypatch):
    monkeypatch.setattr("storage.memory.alarm_room.PART_RECORDS_MIN", 20)
    house = house_with(0, 1, 2)
    nas, _, vps = house.first
    house.watch(nas, "jobs/a", every(3600))
    flood(house, nas)
    for n in range(50):
        house.report(nas, "jobs/a", f"run {n}")
        house.run(0.1)
    assert sum(record.id.startswith("jobs/") for record in nas.listing()) == 20
    house.stop(vps)
    house.run(120)
    assert "vps is down" in heard(house)
    assert nas.health.can_raise_alarm()


@pytest.mark.heavy
def test_no_alarm_is_promised_when_their_room_is_used_up(monkeypatch):
    monkeypatch.setattr("storage.memory.alarm_room.PART_RECORDS_MIN", 2)
    house = house_with(0, 1, 2)
    nas = house.first[0]
    for n in range(3):
        house.watch(nas, f"jobs/{n}", every(30))
    flood(house, nas)
    fill_reserve(house, nas)
    assert nas.health.can_raise_alarm()
    house.run(90)
    assert not nas.health.can_raise_alarm()


def test_an_alarm_and_a_held_failure_without_any_room_still_reach_the_phone(monkeypatch):
    monkeypatch.setattr("storage.memory.alarm_room.AlarmRoom.fits", lambda *_: False)
    house = House((0,), ttl_s=86_400, limits={0: SMALL})
    (nas,) = house.first
    house.watch(nas, "jobs/late", every(30))
    house.watch(nas, "jobs/paused", every(3600))
    flood(house, nas)
    fill_reserve(house, nas)
    house.hold(nas, "jobs/paused", 40)
    house.report(nas, "jobs/paused", "exit 1")
    house.run(90)
    house.watch(nas, "jobs/late", every(3600))
    house.run(30)
    assert [text.partition(" (")[0] for text in heard(house)] == [
        "jobs/late has not reported for 30 s",
        "jobs/paused failed",
        "jobs/late reports again",
    ]


def test_a_death_that_found_no_room_is_told_as_soon_as_there_is_some(monkeypatch):
    """The room stays too small for the longest text, so the node's trouble does not change."""
    free_bytes = 0
    monkeypatch.setattr("storage.memory.alarm_room.AlarmRoom.fits", lambda _, part, size: size <= free_bytes)
    house = House((0, 0), ttl_s=86_400, limits={0: SMALL})
    nas, pi = house.first
    flood(house, nas)
    fill_reserve(house, nas)
    house.stop(pi)
    house.run(40)
    assert heard(house) == []
    free_bytes = 1_000
    house.run(10)
    assert [text.partition(",")[0] for text in heard(house)] == ["pi is down"]


@pytest.mark.heavy
@pytest.mark.parametrize(("small", "can_sender_send"), [((1,), True), ((0, 1), True), ((1,), False)])
def test_a_node_without_room_for_receipts_sends_only_what_is_unsent(monkeypatch, small, can_sender_send):
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 0.5)
    monkeypatch.setattr("storage.memory.alarm_room.PART_RECORDS_MIN", 5)
    house = House((0, 0), ttl_s=86_400, limits=dict.fromkeys(small, SMALL))
    nas = house.first[0]
    house.watch(nas, "jobs/a", every(3600))
    house.add_rule("beat", every_ms=2_000)
    flood(house, nas)
    house.run(40)
    if not can_sender_send:
        house.receiver.unreachable = {nas.machine}
    for failure in ("broke", "broke again", ""):
        house.ping(nas, "jobs/a", failure)
        house.run(5)
    house.run(90)
    assert heard(house) == ["broke", "broke again", "jobs/a reports again"]


@pytest.mark.heavy
def test_a_full_node_is_left_in_peace_and_catches_up_when_it_has_room():
    house = house_with(1)
    nas, pi, _ = house.first
    flood(house, nas, ttl=300)
    house.run(50)

    def work():
        return pi.admission.totals["full"], [
            host.engine.totals()["sync_rounds_total"] for host in house.first
        ]

    before = work()
    door = house.post(nas, "open", topic="home")
    house.run(200)
    assert work() == before
    assert not pi.holds(door)
    assert [host.engine.full_stores.lacks_records for host in house.first] == [False, True, False]
    house.run(80)
    assert pi.holds(door)
    assert not pi.engine.full_stores.lacks_records
    assert nas.health.troubled() == []


@pytest.mark.heavy
def test_a_full_node_gets_the_tombstones_that_it_has_missed():
    house = house_with(1)
    nas, pi, _ = house.first
    secret = house.post(nas, "secret", topic="notes")
    flood(house, nas, 1500)
    house.stop(pi, "leave")
    nas.admission.retract(secret.id, None, nas.wall_ms())
    house.run(5)
    pi = house.start(pi.machine)
    assert pi.holds(secret)
    house.run(10)
    assert not pi.holds(secret)


@pytest.mark.heavy
def test_a_store_that_hovers_at_its_limit_is_one_trouble(monkeypatch):
    monkeypatch.setattr(health_checks, "CALM_S", 100)
    house = house_with(1)
    nas = house.first[0]
    flood(house, nas, 145)
    seen = set()
    for n in range(4):
        flood(house, nas, 20, f"burst{n}", ttl=20)
        for _ in range(8):
            (pi,) = nas.health.troubled()
            seen |= set(pi.troubles)
            house.run(5)
    assert [each.text for each in seen] == [
        "refuses posts: its store is full (--records-max 160), mostly of logs/"
    ]
    house.run(100)
    assert nas.health.troubled() == []
