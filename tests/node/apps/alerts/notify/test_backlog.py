"""Which records wait for a rule, and in which order they go."""

from types import SimpleNamespace

import pytest

from cluster.protocol.engine_io import Now
from node.apps.alerts.notify.backlog import LATE_MS, LATE_WAIT_S, REFUSALS_MAX, Backlog
from node.apps.alerts.notify.notification_log import KEY_BYTES, Delivered
from node.apps.alerts.notify.rate_limit import MACHINES, NOTICES, OTHERS, REPEATS, STREAK_MAX
from node.apps.alerts.notify.rule import Rule
from validator import Record, write_label
from validator.series import DOWN_TAG, FAILED_TAG, MISSING_TAG, RECOVERED_TAG

START_MS = 1_800_000_000_000
TTL_MS = 60_000
WEBHOOK = "https://hook.example/"
BY_DIGEST = {}


def at(seconds):
    return Now(seconds, START_MS + round(seconds * 1000))


def record(id, seconds=0, **attributes):
    made = Record.of(id, "text", "", at(seconds).wall_ms, label=write_label(attributes))
    return BY_DIGEST.setdefault(made.digest, made)


def backlog_of(*records, retracted=(), floors=(), url="ntfy+https://ntfy.example/topic", **filters):
    """Each record arrives on time."""
    store = SimpleNamespace(
        get=lambda id, wall_ms: None,
        by_digest=lambda digest, wall_ms: BY_DIGEST[digest],
        has=lambda digest: all(each.digest != digest for each in retracted),
    )
    checks = SimpleNamespace(definition=lambda name: None)
    backlog = Backlog(
        Rule("phone", url, 0, **filters), store, checks, TTL_MS, lambda name: dict(floors).get(name, 0)
    )
    for each in records:
        backlog.apply_record(each, Now(0.0, each.time_stamp))
    return backlog


def mark_sent(backlog, sent):
    backlog.apply_delivered(Delivered("node", START_MS, sent.digest[:KEY_BYTES]), START_MS, at(0))


def next_records(backlog, seconds=2, held=()):
    return [backlog.record_of(item) for item in backlog.heads(at(seconds), held)]


@pytest.mark.parametrize(
    ("posted", "filters", "category"),
    [
        (record("alerts/1"), {}, OTHERS),
        (record("logs/1"), {}, None),
        (record("logs/1"), {"prefixes": ("logs/",)}, OTHERS),
        (record("alerts/1"), {"prefixes": ("logs/",)}, None),
        (record("alerts/1"), {"min_priority": 4}, None),
        (record("alerts/1", priority="high"), {"min_priority": 4}, "others-4"),
        (record("alerts/1"), {"every_ms": 10_000}, None),
        (record("jobs/1", series="a", tags=FAILED_TAG), {}, NOTICES),
        (record("jobs/1", series="a", tags=FAILED_TAG), {"prefixes": ("jobs/a",)}, NOTICES),
        (record("jobs/1", series="a", tags=FAILED_TAG), {"prefixes": ("logs/",)}, None),
        (record("jobs/1", series="a", tags=RECOVERED_TAG), {"min_priority": 5}, "notices-5"),
        (record("nodes/1", series="nas", tags=DOWN_TAG), {}, MACHINES),
        (record("nodes/1", series="nas", tags=RECOVERED_TAG), {"min_priority": 4}, MACHINES),
        (record("nodes/1", series="nas", tags=RECOVERED_TAG), {"min_priority": 5}, None),
    ],
)
def test_what_a_rule_takes(posted, filters, category):
    heads = backlog_of(posted, **filters).heads(at(0))
    assert [item.category for item in heads] == ([category] if category else [])


@pytest.mark.parametrize(
    ("url", "attributes", "is_skipped"),
    [
        ("ntfy+https://ntfy.example/topic", {"series": "door"}, True),
        ("ntfy+https://ntfy.example/topic", {}, False),
        (WEBHOOK, {"series": "door"}, False),
        (WEBHOOK, {"series": "door", "tags": FAILED_TAG}, True),
    ],
)
def test_a_record_after_a_newer_one_was_sent(url, attributes, is_skipped):
    old = record("alerts/1", 0, **attributes)
    new = record("alerts/2", 1, **attributes)
    backlog = backlog_of(old, new, url=url)
    mark_sent(backlog, new)
    assert next_records(backlog) == ([] if is_skipped else [old])


def test_a_receipt_may_arrive_before_its_record():
    backlog = backlog_of()
    mark_sent(backlog, record("alerts/1"))
    backlog.apply_record(record("alerts/1"), at(0))
    assert len(backlog) == 0


def test_a_waiting_value_that_a_floor_only_hides_is_not_sent():
    hidden, later = record("alerts/1", series="door"), record("alerts/2", 1, series="door")
    other = record("alerts/3", 0.5, series="gate")
    floors = {"alerts/door": at(0.5).wall_ms}
    assert next_records(backlog_of(hidden, later, floors=floors, url=WEBHOOK)) == [later]
    assert next_records(backlog_of(other, floors=floors, url=WEBHOOK)) == [other]


def test_only_what_expires_counts_as_expired():
    retracted = record("alerts/1")
    expiring = record("alerts/2", 1)
    backlog = backlog_of(retracted, expiring, retracted=[retracted])
    assert next_records(backlog) == [expiring]
    assert next_records(backlog, 1 + TTL_MS / 1000) == []
    assert backlog.expired == 1


@pytest.mark.parametrize(("delay_ms", "waits"), [(LATE_MS, False), (LATE_MS + 1, True)])
def test_a_late_record_waits_for_its_receipt(delay_ms, waits):
    posted = record("alerts/1")
    backlog = backlog_of()
    backlog.apply_record(posted, at(delay_ms / 1000))
    assert next_records(backlog, delay_ms / 1000) == ([] if waits else [posted])
    assert next_records(backlog, delay_ms / 1000 + LATE_WAIT_S) == [posted]


def test_a_record_that_is_often_refused_lets_a_newer_one_go_first():
    refused = record("alerts/1")
    newer = record("alerts/2", 1)
    backlog = backlog_of(refused, newer)
    for _ in range(REFUSALS_MAX):
        (head,) = backlog.heads(at(2))
        assert backlog.record_of(head) == refused
        backlog.apply_refusals(head.key, backlog.refusals_of(head) + 1, at(2))
    assert next_records(backlog) == [newer]


def test_a_held_item_lets_the_next_one_go_and_keeps_its_place():
    alarm = record("jobs/1", series="a", tags=MISSING_TAG)
    failure = record("jobs/2", 1, series="b", tags=FAILED_TAG)
    backlog = backlog_of(alarm, failure)
    assert next_records(backlog, held={alarm.digest[:KEY_BYTES]}) == [failure]
    assert next_records(backlog) == [alarm]


def test_a_name_that_flaps_moves_to_the_repeats():
    notices = [record(f"jobs/{n}", n, series="a", tags=FAILED_TAG) for n in range(STREAK_MAX + 1)]
    heads = backlog_of(*notices).heads(at(STREAK_MAX))
    assert [(item.notice, item.category) for item in heads] == [
        (notices[0], NOTICES),
        (notices[-1], REPEATS),
    ]
