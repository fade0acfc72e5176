"""The state of a check, its next alert and its recovery, as tables of cases."""

import pytest

from node.apps.alerts.checks import recovery
from node.apps.alerts.checks.alert_schedule import AlertSchedule
from node.apps.alerts.checks.entries import HeldFailure, LastAlert, Report, StoredCheck
from node.apps.alerts.checks.schedule import Schedule
from node.apps.alerts.checks.state import state_of, status_of

MINUTE, HOUR, DAY = 60_000, 3_600_000, 86_400_000
REPORTED = 100 * DAY
DUE = REPORTED + HOUR
ALARM = LastAlert(DUE, REPORTED, DUE, is_reminder=False)


def check(remind_ms=DAY):
    return StoredCheck(Schedule(HOUR, remind_ms=remind_ms), "missing", "back", {})


def report(*outcomes):
    """The outcomes are a minute apart, and the last is at `REPORTED`."""
    results = [(REPORTED - back * MINUTE, outcome) for back, outcome in enumerate(reversed(outcomes))]
    return Report(REPORTED, REPORTED, 0, DUE, "jobs/1", "a", results[::-1])


@pytest.mark.parametrize(
    ("outcome", "last_alert", "paused_until", "now", "state"),
    [
        ("ok", None, 0, DUE - 1, "up"),
        ("ok", None, 0, DUE, "late"),
        ("ok", ALARM, 0, DUE - 1, "late"),
        ("failed", None, 0, DUE - 1, "failed"),
        ("failed", None, 0, DUE, "late"),
        ("failed", ALARM, DUE + HOUR, DUE, "paused"),
        ("ok", None, 0, REPORTED - 2 * MINUTE, "up"),
        ("ok", None, 0, REPORTED - 2 * MINUTE - 1, "failed"),
    ],
)
def test_the_state(outcome, last_alert, paused_until, now, state):
    assert state_of(report(outcome), last_alert, paused_until, now) == state


@pytest.mark.parametrize(
    ("remind_ms", "last_alert", "now", "time_stamp", "next_ms"),
    [
        (DAY, None, DUE + MINUTE, DUE, DUE + DAY),
        (0, None, DUE + MINUTE, DUE, None),
        (0, None, DUE + 3 * DAY + 40 * MINUTE, DUE + 3 * DAY + 30 * MINUTE, None),
        (HOUR, None, DUE + 5 * HOUR + MINUTE, DUE, DUE + 6 * HOUR),
        (HOUR, ALARM, DUE + HOUR - 1, DUE, DUE + HOUR),
        (HOUR, ALARM, DUE + 5 * HOUR + MINUTE, DUE + 5 * HOUR, DUE + 6 * HOUR),
    ],
)
def test_the_stamp_of_an_alert_and_the_time_of_the_next(remind_ms, last_alert, now, time_stamp, next_ms):
    schedule = AlertSchedule(check(remind_ms), report("ok"), last_alert, DAY)
    alert = schedule.alert_at(now)
    assert alert.time_stamp == time_stamp
    assert schedule._replace(last_alert=alert).next_ms == next_ms


@pytest.mark.parametrize(
    ("outcomes", "last_alert", "paused_until", "held", "now", "for_request", "for_value"),
    [
        (["ok"], None, 0, None, DUE - 1, False, False),
        (["ok"], None, 0, None, DUE, True, False),
        (["ok"], ALARM, 0, None, DUE, True, True),
        (["ok"], ALARM, DUE + DAY, None, DUE + 1, True, True),
        (["ok"], None, DUE + DAY, None, DUE, False, False),
        (["failed"], None, 0, None, DUE - 1, True, True),
        (["failed", "ok"], None, 0, None, DUE - 1, False, False),
        (["ok", "failed"], None, DUE + DAY, HeldFailure(REPORTED, False), DUE - 1, False, False),
        (["ok", "failed"], None, DUE + DAY, HeldFailure(REPORTED, True), DUE - 1, True, True),
        (["failed", "failed"], None, DUE + DAY, None, DUE - 1, True, True),
    ],
)
def test_whether_a_success_posts_a_recovery(
    outcomes, last_alert, paused_until, held, now, for_request, for_value
):
    status = status_of("jobs/a", check(), report(*outcomes), last_alert, paused_until, now)
    status = status._replace(held=held)
    assert recovery.is_due_for_request(status, None, None, now) == for_request
    assert recovery.is_due_for_value(status) == for_value
