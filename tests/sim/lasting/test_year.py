"""A year of three jobs in Berlin. The expected notices are computed without cronsim and without zone data."""

from datetime import UTC, date, datetime, timedelta

import pytest

from node.apps.alerts.checks.schedule import Schedule
from tests.sim.lasting.cluster import DAY_S, CheckCluster, every
from tests.sim.later.cluster import HOUR_S
from tests.sim.later.intervals import IDLE_INTERVALS

DAYS = [date(2024, 1, 1) + timedelta(n) for n in range(366)]
SPRING, AUTUMN = date(2024, 3, 31), date(2024, 10, 27)

# For each job: its expression, the local hour, its days, and those on which it does not run.
JOBS = {
    "nightly": ("30 2 * * *", 2.5, DAYS, [(1, 17), (3, 31), (6, 3), (6, 4), (6, 5), (10, 27)]),
    "weekday": ("0 7 * * 1-5", 7, [day for day in DAYS if day.weekday() < 5], [(3, 29), (5, 8), (10, 28)]),
    "monthly": ("0 4 1 * *", 4, [day for day in DAYS if day.day == 1], [(4, 1), (11, 1)]),
}
RUN_S, GRACE_S = 600, HOUR_S


def utc_s(day, hour):
    return datetime(day.year, day.month, day.day, tzinfo=UTC).timestamp() + hour * HOUR_S


def start_s(day, hour):
    """As in cron, a job in the skipped hour starts when that is over, and one in the repeated hour once."""
    if day == SPRING and 2 <= hour < 3:
        return utc_s(day, 1)
    is_summer = (SPRING, 3) <= (day, hour) < (AUTUMN, 3)
    return utc_s(day, hour - 1 - is_summer)


OFF_S, ON_S = utc_s(date(2024, 7, 25), 12), utc_s(date(2024, 8, 8), 12)
REPLACED_S = [utc_s(day, 15) for day in (date(2024, 4, 10), date(2024, 4, 20), date(2024, 4, 29))]


def reports_and_notices(job):
    """Return the times of a job's reports, and the time and kind of each notice."""
    _, hour, days, missed = JOBS[job]
    reports, notices, due_s = [], [], None
    for day in days:
        at_s = start_s(day, hour)
        if (day.month, day.day) in missed or OFF_S < at_s < ON_S:
            due_s = due_s or at_s + GRACE_S
            continue
        reports.append(at_s + RUN_S)
        if due_s:
            notices.append((alarm_s := ON_S if OFF_S < due_s < ON_S else due_s, "alarm"))
            notices += [(s, "reminder") for s in range(int(due_s), int(reports[-1]), DAY_S) if s > alarm_s]
            notices.append((reports[-1], "back"))
        due_s = None
    return reports, notices


@pytest.mark.heavy
def test_a_year_has_exactly_the_right_alarms(monkeypatch):
    for name in IDLE_INTERVALS:
        monkeypatch.setattr(name, 24.0 * HOUR_S)
    cluster = CheckCluster((0, 700, -400), ttl_s=DAY_S)
    world = cluster.world

    def now_s():
        return world.wall_ms(cluster.machines[0]) / 1000

    cluster.blackout(utc_s(DAYS[0], 0) - now_s())
    cluster.run(10)
    for job, (cron, *_) in JOBS.items():
        cluster.define(
            world.living()[0], job, Schedule(cron=cron, grace_ms=GRACE_S * 1000, tz="Europe/Berlin")
        )
    events = [(at_s, job) for job in JOBS for at_s in reports_and_notices(job)[0]]
    events += [(OFF_S, "off"), *((at_s, "replace") for at_s in REPLACED_S)]
    for number, (at_s, event) in enumerate(sorted(events)):
        cluster.run(at_s - now_s())
        if event == "off":
            cluster.blackout(ON_S - OFF_S)
        elif event == "replace":
            cluster.stop(oldest := world.living()[0], "leave", disk=False)
            cluster.start(oldest.machine)
        else:
            cluster.ping(world.living()[number % 3], event)
    cluster.run(12 * HOUR_S)
    for job in JOBS:
        said = [
            (each.at_ms / 1000, each.kind) for each in cluster.promises.notices.values() if each.name == job
        ]
        assert said == [(pytest.approx(at_s, abs=10), kind) for at_s, kind in reports_and_notices(job)[1]], (
            job
        )
        assert {host.state(job) for host in world.living()} == {"up"}
    assert cluster.said().count("alarm") == 12


# By the day of the year, how a nightly job does not succeed. It is failed after three failures in a row.
TROUBLE = {
    **dict.fromkeys((10, 20, 21, 23, 24), "fails"),  # hiccups
    **dict.fromkeys((40, 41, 42), "fails"),
    **dict.fromkeys(range(100, 140), "fails"),  # longer than its history, and than any node's disk
    **dict.fromkeys((201, 202, 250), "fails"),  # after it was late, and before
    **dict.fromkeys((200, 251, 252), "is off"),
    **dict.fromkeys((310, 320, 321), "is off"),  # after its period has become 50 hours
}
# It runs at hour 2. Its check rings 26 hours after a report, and reminds every 25 hours.
HOURS_AND_NOTICES = [
    (42 * 24 + 2, "failed"),
    (43 * 24 + 2, "back"),
    (102 * 24 + 2, "failed"),
    *((102 * 24 + 2 + 25 * count, "still failed") for count in range(1, 37)),
    (140 * 24 + 2, "back"),
    (200 * 24 + 4, "alarm"),
    (201 * 24 + 2, "failed"),
    (202 * 24 + 3, "still failed"),
    (203 * 24 + 2, "back"),
    (251 * 24 + 4, "alarm"),
    (252 * 24 + 5, "reminder"),
    (253 * 24 + 2, "back"),
    (321 * 24 + 4, "alarm"),
    (322 * 24 + 2, "back"),
]


@pytest.mark.heavy
def test_a_year_with_hiccups_and_a_daily_definition_has_exactly_the_right_messages(monkeypatch):
    for name in IDLE_INTERVALS:
        monkeypatch.setattr(name, 24.0 * HOUR_S)
    cluster = CheckCluster((0, 700, -400), ttl_s=DAY_S)
    world = cluster.world
    start_ms = world.wall_ms(cluster.machines[0])

    def run_until(hour):
        cluster.run(hour * HOUR_S - (world.wall_ms(cluster.machines[0]) - start_ms) / 1000)

    results = []
    for day in range(366):
        run_until(day * 24 + 1.5)
        schedule = every((26 if day < 300 else 50) * HOUR_S, 25 * HOUR_S)
        results.append(cluster.state(world.living()[day % 3], "job", schedule, failures=3, keep_output=True))
        run_until(day * 24 + 2)
        if TROUBLE.get(day) != "is off":
            cluster.ping(world.living()[(day + 1) % 3], "job", f"day {day}" if day in TROUBLE else "")
        if day in (105, 110, 115):
            run_until(day * 24 + 3)
            cluster.stop(oldest := world.living()[0], "leave", disk=False)
            cluster.start(oldest.machine)
        elif day in (41, 130):
            cluster.run(1)
            cluster.blackout(600)
    said = [((each.at_ms - start_ms) / 1000, each.kind) for each in cluster.promises.notices.values()]
    assert said == [(pytest.approx(hour * HOUR_S, abs=10), kind) for hour, kind in HOURS_AND_NOTICES]
    assert {day: result for day, result in enumerate(results) if result != "unchanged"} == {
        0: "created",
        300: "changed",
    }
    assert {host.checks.outputs.get("job").text for host in world.living()} == {"day 250"}
