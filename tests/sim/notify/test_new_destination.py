"""A new destination gets no alert that was open at the add, and every other one, whatever the clocks say."""

import pytest

from node.apps.alerts.notify.rule import RULE, Rule
from tests.sim.lasting.cluster import DAY_S, every
from tests.sim.notify.cluster import NTFY
from tests.sim.notify.house import House

WEEKLY = every(8 * DAY_S)
TWO_HOURS_MS = 2 * 3_600_000


@pytest.fixture(autouse=True)
def _poll_rarely(monkeypatch):
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 0.5)


def move_clocks(house, by_ms):
    for machine in house.machines:
        house.world.steps_ms[machine.address] += by_ms


def headlines(house, rule="phone"):
    return [text.partition("\n")[0].partition(" (")[0] for text in house.phone(rule)]


@pytest.mark.parametrize("clock_error_ms", [0, -TWO_HOURS_MS])
def test_of_an_earlier_death_it_hears_only_the_end(clock_error_ms):
    house = House((0, 0))
    _, pi = house.first
    move_clocks(house, clock_error_ms)
    house.run(20)
    house.stop(pi, "power")
    house.run(30)
    house.add_rule("chat")
    house.run(60)
    assert house.phone("chat") == []
    house.start(pi.machine)
    house.run(30)
    down, back = house.phone()
    assert down == "pi is down, or nas is cut off"
    assert back.startswith("pi is back")
    assert house.phone("chat") == [back]


@pytest.mark.parametrize("age_s", [0.1, 30])
def test_of_an_earlier_failure_it_hears_only_the_end_also_after_a_long_outage(age_s):
    house = House((0, 0))
    nas, _ = house.first
    house.watch(nas, "weekly", WEEKLY)
    house.report(nas, "weekly", "exit 1")
    house.run(age_s)
    house.add_rule("chat")
    house.run(30)
    nas, _ = house.blackout(2 * DAY_S)
    house.run(30)
    assert house.phone("chat") == []
    house.report(nas, "weekly")
    house.run(5)
    assert house.phone("chat") == ["weekly reports again"]


@pytest.mark.parametrize(
    ("trouble", "alert"),
    [
        ("late", "backup has not reported for 20 s"),
        ("failed", "backup failed"),
        ("down", "pi is down, or nas is cut off"),
    ],
)
@pytest.mark.parametrize("has_rung", [False, True])
def test_trouble_that_was_paused_at_the_add_rings_when_the_pause_ends(trouble, alert, has_rung):
    house = House((0, 0))
    nas, pi = house.first
    house.watch(nas, "backup", every(20) if trouble == "late" else WEEKLY)
    paused = "nodes/" if trouble == "down" else "backup"
    if not has_rung:
        house.hold(nas, paused, 600)
    house.run(1)
    if trouble == "failed":
        house.report(nas, "backup", "exit 1")
    elif trouble == "down":
        house.stop(pi, "power")
    house.run(30)
    house.hold(nas, paused, 600)
    house.add_rule("chat")
    house.run(20)
    assert house.phone("chat") == []
    house.release(nas, paused)
    house.run(40)
    assert headlines(house, "chat") == [alert]
    assert headlines(house) == [alert]


@pytest.mark.parametrize("job_dies", [False, True])
def test_a_laptop_that_is_away_does_not_count_what_looks_late_as_sent(job_dies):
    house = House((0, 0), laptops=[1], ttl_s=120)
    nas, laptop = house.first

    def report_for(seconds):
        for _ in range(seconds // 10):
            house.report(nas, "backup")
            house.run(10)

    house.watch(nas, "backup", every(30))
    report_for(10)
    house.cut(laptop, nas)
    report_for(60)
    rule = Rule("chat", NTFY, laptop.wall_ms())
    laptop.write([laptop.engine.registry_table.edit(f"{RULE}/chat", rule, laptop.wall_ms())])
    report_for(10)
    if job_dies:
        house.run(180)  # The alarm's record expires.
        house.heal()
        house.run(120)
    else:
        house.heal()
        report_for(120)
    assert headlines(house, "chat") == ["backup has not reported for 30 s"] * job_dies


def test_a_check_that_a_slow_clock_has_dated_before_the_destination_rings():
    house = House((0,), ttl_s=DAY_S)
    (nas,) = house.first
    move_clocks(house, -TWO_HOURS_MS)
    house.run(5)
    house.watch(nas, "backup", every(600))
    house.run(5)
    move_clocks(house, TWO_HOURS_MS)
    house.run(90)
    assert headlines(house) == ["backup has not reported for 10 min"]


def test_an_alarm_that_waits_past_the_date_which_a_fast_clock_gave_the_destination_is_sent():
    house = House((0,))
    (nas,) = house.first
    move_clocks(house, TWO_HOURS_MS)
    house.run(5)
    house.add_rule("chat")
    move_clocks(house, -TWO_HOURS_MS)
    house.run(5)
    house.receiver.is_unreachable = True
    house.watch(nas, "backup", WEEKLY)
    house.report(nas, "backup", "exit 1")
    house.run(30)
    house.blackout(3 * 3_600)
    house.receiver.is_unreachable = False
    house.run(60)
    assert headlines(house, "chat") == ["backup failed"]


@pytest.mark.parametrize("restarts", [False, True])
def test_a_death_that_a_slow_clock_has_dated_before_the_destination_is_sent(restarts):
    house = House((0, 0))
    nas, pi = house.first
    house.run(5)
    house.receiver.is_unreachable = True
    move_clocks(house, -2 * DAY_S * 1000)
    if restarts:
        nas, pi = house.blackout(0)
    house.run(20)
    house.stop(pi, "power")
    house.run(30)
    move_clocks(house, 2 * DAY_S * 1000)
    if restarts:
        house.stop(nas, "power")
        house.start(nas.machine)
    house.run(5)
    house.receiver.is_unreachable = False
    house.run(120)
    assert headlines(house) == ["pi is down, or nas is cut off"]


@pytest.mark.parametrize("restarts", [False, True])
def test_a_post_that_a_slow_clock_has_dated_before_the_destination_still_waits_once_it_is_set(restarts):
    house = House((0,), ttl_s=DAY_S)
    (nas,) = house.first
    house.post(nas, "older")
    house.run(5)
    move_clocks(house, TWO_HOURS_MS // 2)
    house.post(nas, "old")
    house.run(5)
    move_clocks(house, TWO_HOURS_MS // 2)
    house.add_rule("chat")
    move_clocks(house, -TWO_HOURS_MS)
    if restarts:
        house.stop(nas, "power")
        nas = house.start(nas.machine)
    house.run(30)
    house.post(nas, "sent")
    house.run(5)
    before = headlines(house, "chat")
    assert before[-1] == "sent"
    house.receiver.is_unreachable = True
    house.post(nas, "waits")
    house.run(30)
    move_clocks(house, TWO_HOURS_MS)
    house.run(5)
    house.post(nas, "later")
    house.receiver.is_unreachable = False
    house.run(90)
    assert headlines(house, "chat") == [*before, "waits", "later"]


def test_a_post_from_before_the_destination_that_only_a_slow_clock_lets_wait_is_dropped_once_it_is_set():
    house = House((0,), ttl_s=DAY_S)
    (nas,) = house.first
    house.post(nas, "old")
    house.run(5)
    move_clocks(house, TWO_HOURS_MS)
    house.add_rule("chat")
    house.receiver.is_unreachable = True
    move_clocks(house, -TWO_HOURS_MS)
    house.run(10)
    assert nas.view("chat").waiting == 1
    move_clocks(house, TWO_HOURS_MS)
    house.run(5)
    house.receiver.is_unreachable = False
    house.run(90)
    assert house.phone("chat") == []
