"""A retraction erases the hidden records that carry the text of a plan."""

from contextlib import closing

import pytest

from node.admission import PostedRecord
from storage import StoreLimits, open_store
from tests.node.admissions import MINUTE_MS, T0, TTL_MS
from tests.node.apps.alerts.plans.host import HOUR_MS, NAME, Host

SECRET = "the code is 4711"


def plan_secret(host, in_ms=72 * HOUR_MS):
    return host.plans.schedule(NAME, PostedRecord(SECRET), host.wall_ms + in_ms).plan


def secrets(*hosts):
    return [record.id for host in hosts for record in host.records() if SECRET in record.raw]


def meet(a, b):
    for one, other in ((a, b), (b, a)) * 2:
        one.take(*other.records())
        one.tick()


def cancel(host, plan):
    host.plans.cancel(NAME)


def retract(host, plan):
    host.admission.retract(plan.id, None, host.wall_ms)


@pytest.mark.parametrize("how", [cancel, retract])
@pytest.mark.parametrize("restart", [False, True])
def test_the_first_record_and_the_copies_are_erased(how, restart):
    a = Host()
    plan = plan_secret(a)
    a.tick(31 * MINUTE_MS)
    assert len(secrets(a)) == 2
    if restart:
        a, records = Host(wall_ms=a.wall_ms), a.records()
        a.store.add_many(records, a.wall_ms)
        a.start()
    how(a, plan)
    assert a.scheduler.wait_s(a.now) == 0
    a.tick()
    assert secrets(a) == []


@pytest.mark.parametrize("renewed", [False, True])
def test_retracting_a_sent_message_erases_its_plan_and_no_other(renewed):
    a = Host()
    plan = plan_secret(a, MINUTE_MS)
    a.tick(MINUTE_MS)
    assert len(secrets(a)) == 2
    kept = a.expect().records[-1:] if renewed else ()
    retract(a, plan)
    a.tick()
    assert secrets(a) == []
    assert set(kept) <= set(a.records())


@pytest.mark.parametrize("how", [cancel, retract])
@pytest.mark.parametrize("renewed", [False, True])
@pytest.mark.parametrize("hours", [0, 2, 30])
def test_the_copies_of_a_node_that_was_away_are_erased(how, renewed, hours):
    a, away = Host(), Host()
    plan = plan_secret(a)
    meet(a, away)
    how(a, plan)
    a.tick(1)
    waiting = [a.expect(100 * HOUR_MS).plan] if renewed else []
    for host in (a, away):
        host.tick(hours * HOUR_MS + 1)
    assert secrets(away)
    meet(a, away)
    assert secrets(a, away) == []
    assert a.plans.waiting() == away.plans.waiting() == waiting


def test_a_message_that_was_sent_and_retracted_does_not_return_with_a_late_copy():
    a, away = Host(), Host()
    plan = plan_secret(a, MINUTE_MS)
    meet(a, away)
    a.tick(MINUTE_MS)
    retract(a, plan)
    a.tick(30 * HOUR_MS)
    away.tick(30 * HOUR_MS + MINUTE_MS)
    assert secrets(away)
    meet(a, away)
    assert secrets(a, away) == []


@pytest.mark.heavy
def test_renewals_leave_no_tombstones_and_the_index_stays_level():
    a = Host()
    for _ in range(300):
        a.expect(2 * MINUTE_MS)
        a.tick(MINUTE_MS)
    assert a.store.statistics().tombstones == 0
    assert 60 <= len(a.scheduler.tracker.records.ids(NAME)) <= 80


def test_the_row_of_a_plan_that_expired_while_the_node_was_off_is_erased(tmp_path):
    def start(wall_ms):
        host = Host(wall_ms=wall_ms)
        host.store = host.admission._store = open_store(TTL_MS, StoreLimits(), tmp_path, wall_ms)
        host.start(host.store.report.take_expired_plans())
        return host

    def on_disk():
        return any(SECRET.encode() in path.read_bytes() for path in tmp_path.glob("journal*"))

    a, away = Host(), start(T0)
    with closing(away.store):
        plan = plan_secret(a)
        meet(a, away)
    assert on_disk()
    cancel(a, plan)
    a.tick(2 * HOUR_MS)
    away = start(a.wall_ms)
    with closing(away.store):
        away.tick()
        meet(a, away)
    assert not on_disk()
