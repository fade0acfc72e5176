"""People hear no alarm that only an absent laptop has raised, and no end of trouble that is news to them."""

import pytest

from node.admission import PostedRecord
from node.apps.alerts.checks.entries import NO_OPTIONS
from node.apps.alerts.checks.schedule import Schedule
from node.delivery.failure import Failure
from tests.sim.lasting.cluster import DAY_S, every
from tests.sim.notify.cluster import WEBHOOK
from tests.sim.notify.house import House

ALARM = "job has not reported for 20 s"


@pytest.fixture(autouse=True)
def _poll_rarely(monkeypatch):
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 0.5)


@pytest.fixture(params=["the nas sends", "the laptop sends"])
def home(request):
    """A NAS and an unwatched laptop, with a phone and a webhook."""
    house = House((0, 0), laptops=[1], ttl_s=DAY_S)
    house.add_rule("hook", WEBHOOK)
    last = house.first[request.param == "the nas sends"]
    house.stop(last, "leave")
    house.start(last.machine)
    house.run(10)
    return house, *(house.world.host_at(machine.address) for machine in house.machines)


def leave(house, laptop):
    house.run(1)
    house.cut(laptop)


def come_home(house):
    house.heal()
    house.run(60)
    assert [host.view().waiting for host in house.world.living()] == [0, 0]


@pytest.mark.heavy
def test_a_punctual_job_with_a_long_night_is_not_accused(home):
    house, nas, laptop = home

    def go_to(hour):
        house.skip((hour * 3_600 - nas.wall_ms() / 1000) % DAY_S)
        house.run(5)

    go_to(20)
    house.watch(nas, "job", Schedule(cron="0 8-20 * * *", grace_ms=600_000))
    go_to(8)
    house.report(nas, "job")
    leave(house, laptop)
    for hour in (9, 10):
        go_to(hour)
        house.report(nas, "job")
    house.run(65)
    come_home(house)
    go_to(11)
    house.report(nas, "job")
    house.run(5)
    house.blackout(0, "leave")
    house.run(25)
    assert house.phone() == []
    assert house.phone("hook")[0] == "job has not reported"


@pytest.mark.heavy
def test_a_check_that_is_paused_behind_the_laptop_rings_only_after_the_pause(home):
    house, nas, laptop = home
    house.watch(nas, "job", every(20))
    leave(house, laptop)
    house.hold(nas, "job", 14 * DAY_S)
    house.run(30)
    come_home(house)
    assert house.phone() == [], "rang during a pause"
    assert house.phone("hook") == [ALARM]
    house.release(nas, "job")
    house.run(25)
    (text,) = house.phone()
    assert text.startswith(ALARM)


@pytest.mark.heavy
def test_a_period_that_is_made_longer_behind_the_laptop_does_not_ring(home):
    house, nas, laptop = home
    house.watch(nas, "job", every(20))
    leave(house, laptop)
    nas.plans.define("job", PostedRecord("missing"), "back", every(DAY_S), NO_OPTIONS)
    house.run(30)
    come_home(house)
    house.report(nas, "job")
    house.run(5)
    assert house.phone() == []


@pytest.mark.heavy
def test_a_held_failure_that_was_mended_behind_the_laptop_is_not_told(home):
    house, nas, laptop = home
    house.watch(nas, "job", every(DAY_S))
    house.hold(nas, "job", 20)
    house.report(nas, "job", "exit 1")
    leave(house, laptop)
    house.report(nas, "job")
    house.run(30)
    assert house.phone("hook") == ["job failed\nexit 1"]
    come_home(house)
    assert house.phone() == []


@pytest.mark.heavy
@pytest.mark.parametrize("restarts", [False, True])
def test_an_alarm_that_the_nas_has_raised_too_goes_although_it_is_over(home, restarts):
    house, nas, laptop = home
    house.watch(nas, "job", every(20))
    leave(house, laptop)
    house.receiver.unreachable = {nas.machine}
    house.run(30)
    house.watch(nas, "job", every(DAY_S))
    if restarts:
        house.blackout(0, "leave")
    come_home(house)
    assert house.phone() == [ALARM, "job reports again"]


def test_a_laptop_that_is_away_sends_its_own_failures_and_messages_for_later(home):
    house, nas, laptop = home
    house.watch(nas, "job", every(DAY_S))
    leave(house, laptop)
    laptop.plans.schedule("alerts/tea", PostedRecord("tea"), laptop.wall_ms() + 15_000)
    house.run(20)
    house.report(laptop, "job", "exit 1")
    house.run(2)
    house.report(laptop, "job")
    house.run(2)
    assert house.phone() == ["tea", "job failed\nexit 1", "job reports again"]


def test_an_overdue_job_that_reports_before_its_alarm_recovers_only_for_programs():
    house = House((0, 0), laptops=[1])
    house.add_rule("hook", WEBHOOK)
    nas, laptop = house.first
    house.watch(nas, "job", every(100))
    house.run(1)
    house.stop(nas, "power")
    house.stop(laptop, "power")
    house.skip(200)
    nas = house.start(nas.machine)
    house.run(20)
    house.report(nas, "job")
    house.run(60)
    assert house.phone() == []
    assert house.phone("hook") == ["job reports again"]
    assert nas.view().waiting == 0


def test_a_machine_whose_notice_has_expired_unsent_is_not_said_to_be_back():
    house = House((0, 0))
    house.receiver.refusals["phone"] = Failure("503", unreachable=True, status=503)
    house.stop(house.first[1], "power")
    house.run(25)
    house.stop(house.first[0], "leave")
    house.receiver.refusals.clear()
    house.blackout(DAY_S)
    house.run(40)
    assert house.phone() == []


def test_a_sender_that_dies_while_it_still_cannot_connect_sends_no_recovery():
    house = House((0,))
    (nas,) = house.first
    house.watch(nas, "job", every(8 * DAY_S))
    house.receiver.is_unreachable = True
    house.report(nas, "job", "exit 1")
    house.run(25)
    assert nas.sender().is_busy
    house.receiver.is_unreachable = False
    (nas,) = house.blackout(DAY_S)
    house.run(3)
    house.report(nas, "job")
    house.run(30)
    assert house.phone() == []
