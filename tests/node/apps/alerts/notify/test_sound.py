"""New trouble and reminders sound on Android. A simulated cluster makes the messages for the real ntfy."""

import json
import secrets

import pytest
import trio

from node.apps.alerts.notify.message import stand_ins
from tests.api.apps.ntfy.original import ntfy_server
from tests.foreign import need
from tests.node.apps.alerts.notify.android import Android
from tests.node.apps.alerts.notify.sending import message, send
from tests.programs import hook
from tests.sim.lasting.cluster import DAY_S, every
from tests.sim.notify.house import House

FAILED, BACK = "job failed", "job reports again"


@pytest.fixture(scope="module")
def phone_after():
    need("ntfy")
    with ntfy_server() as server:

        def phone_after(messages):
            """Return a phone that has listened. One that polls must make the same sounds."""
            topic, since = secrets.token_hex(4), "all"
            listening, polling = Android(), Android()
            for each in messages:
                assert trio.run(send, f"ntfy+{server.url}/{topic}", each) is None
                lines = server.ask("GET", f"/{topic}/json?poll=1&since={since}").body.splitlines()
                events = [json.loads(line) for line in lines]
                since = events[-1]["id"]
                listening.receive(events)
                polling.poll(events)
            assert polling.sounded == listening.sounded
            return listening

        yield phone_after


def sent(house):
    return [each.message for each in house.receiver.got["phone"]]


def house_with_job(schedule, **options):
    house = House((0, 0), **options)
    house.watch(house.first[0], "job", schedule)
    house.run(1)
    return house


def report(house, *failures):
    for failure in failures:
        house.report(house.world.living()[0], "job", failure)
        house.run(3)


@pytest.mark.heavy
def test_a_failure_sounds_while_the_last_recovery_still_shows(phone_after):
    house = house_with_job(every(DAY_S))
    report(house, "first", "", "second")
    phone = phone_after(sent(house))
    assert phone.sounded == [FAILED, FAILED]
    assert phone.shown == [BACK, FAILED]


@pytest.mark.heavy
def test_each_reminder_sounds_and_the_recovery_leaves_none_of_them(phone_after):
    house = house_with_job(every(20, remind_s=60))
    house.run(150)
    report(house, "")
    phone = phone_after(sent(house))
    assert len(phone.sounded) == 3
    assert phone.shown == [BACK]


@pytest.mark.heavy
def test_a_retry_is_silent_and_a_recovery_replaces_its_alarm_after_days_and_restarts(phone_after):
    house = house_with_job(every(8 * DAY_S))
    house.receiver.loses_answers = True
    report(house, "first")
    house.receiver.loses_answers = False
    house.run(90)
    assert len(sent(house)) == 2
    house.blackout(2 * DAY_S)
    house.run(70)
    report(house, "")
    first, *rest = sent(house)
    phone = phone_after([first, *stand_ins(first), *rest])
    assert phone.sounded == [FAILED]
    assert phone.shown == [BACK]


@pytest.mark.heavy
def test_notices_about_a_name_that_is_no_check_sound_and_are_replaced_too(phone_after):
    house = House((0,))
    for tag in ("command-failed", "recovered") * 2:
        house.post(house.first[0], tag, series="door", tags=tag)
        house.run(3)
    phone = phone_after(sent(house))
    assert phone.sounded == ["command-failed"] * 2
    assert phone.shown == ["recovered"] * 2


def test_a_deletion_counts_in_the_budget_of_ntfy_sh_on_every_node():
    house = house_with_job(every(DAY_S), url="ntfy+https://ntfy.sh/topic")
    report(house, "first", "second", "", "third")
    for host in house.first:
        assert host.forwarder.senders["phone"].daily_count.today(host.wall_ms()) == 5


async def test_an_alarm_counts_as_sent_if_the_deletion_is_refused():
    with hook() as (url, requests):  # It answers a DELETE with 501.
        assert await send(f"ntfy+{url}", message(alarm="new", outdated_alarm="old")) is None
    assert len(requests) == 1
