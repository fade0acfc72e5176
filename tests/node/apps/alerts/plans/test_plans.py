"""Plans on one node, with a clock that the test sets. tests/sim runs the rule in clusters."""

from contextlib import closing
from math import inf

import pytest
from msgspec.structs import replace

from cluster.engine.contacts import WAKING_S, Contact
from eventbus import RecordStored
from node.admission import PostedRecord, PostResult, Submission, is_hidden
from node.apps.alerts.plans.plan import TEXT_BYTES_MAX, Lifetimes, StoredPlan, draft_of, read_plan
from node.apps.alerts.scheduling.results import Scheduled
from storage import StoreLimits, open_store
from storage.journal.file import create_journal
from tests.node.admissions import MINUTE_MS, T0, TTL_MS
from tests.node.apps.alerts.plans.host import ALONE, HOUR_MS, NAME, Host
from tests.node.apps.values.histories import history_of
from validator import Record, sign

PEER = Contact(b"p", -1e6, 2**50, 0, answered=True, in_sync=True, compared_s=-1, comparing=False)


def test_all_nodes_make_the_same_message_and_not_early():
    a, b = Host(), Host()
    b.take(*a.expect().records)
    a.tick(MINUTE_MS - 1)
    assert a.shown() == []
    a.tick(1)
    b.tick(HOUR_MS * 2)
    ours, theirs = a.values.newest(NAME), b.values.newest(NAME)
    assert (ours.key, ours.raw, ours.time_stamp) == (theirs.key, "alarm", T0 + MINUTE_MS)
    assert (a.plans.late_since(NAME), a.plans.counts()) == (T0 + MINUTE_MS, (0, 1))


def test_a_report_whose_plan_is_refused_does_not_say_that_it_is_back(monkeypatch):
    a = Host()
    a.expect()
    a.tick(MINUTE_MS)
    with monkeypatch.context() as patch:
        patch.setattr(a.scheduler, "store", lambda *_: Submission(PostResult.FULL))
        refusal = a.plans.schedule(NAME, PostedRecord("alarm"), a.wall_ms + MINUTE_MS, "back")
    assert (refusal.result, a.shown()) == (PostResult.FULL, ["alarm"])
    a.expect()
    assert (a.values.newest(NAME).raw, a.plans.counts()) == ("back", (1, 0))


def test_only_a_late_report_says_that_it_is_back():
    a = Host()
    for _ in range(3):
        a.expect()
        a.tick(MINUTE_MS - 1)
    assert a.shown() == []
    a.tick(1)
    for _ in range(2):
        a.tick(1000)
        a.expect()
    assert [record.raw for record in history_of(a.values, NAME)] == ["back", "alarm"]
    assert a.plans.counts() == (1, 0)


@pytest.mark.parametrize(
    ("back", "end"),
    [
        ("back", lambda a, plan: a.plans.cancel(NAME)),
        ("", lambda a, plan: a.plans.cancel(NAME)),
        ("", lambda a, plan: a.admission.retract(plan.id, None, a.wall_ms)),
        (
            "",
            lambda a, plan: a.admission.submit_many(
                [PostedRecord("ok", "backups/1", attributes={"series": "nightly"})], a.wall_ms
            ),
        ),
    ],
    ids=["cancel-of-a-check", "cancel", "retraction", "value"],
)
def test_an_ended_plan_stays_ended_for_a_node_that_returns_days_later(back, end):
    a, away = Host(), Host()
    made = a.plans.schedule(NAME, PostedRecord("alarm"), a.wall_ms + 3 * TTL_MS, back)
    away.take(*made.records)
    end(a, made.plan)
    for _ in range(71):
        a.tick(HOUR_MS)
    away.wall_ms = a.wall_ms
    away.take(*a.records())
    for host in (a, away):
        host.tick(2 * HOUR_MS)
        assert host.shown() == []


@pytest.mark.heavy
def test_copies_carry_a_plan_through_six_days_of_new_nodes_and_then_end():
    a = Host()
    a.expect(6 * TTL_MS)
    for _ in range(6 * 48):
        old, a = a, Host(wall_ms=a.wall_ms)
        a.take(*old.records())
        a.tick(HOUR_MS // 2)
    assert a.shown() == ["alarm"]
    a.tick(3 * TTL_MS)
    assert (a.records(), len(a.scheduler.index), a.scheduler.wait_s(a.now)) == ([], 0, inf)


def test_renewals_level_off_after_an_hour():
    a = Host()
    for _ in range(150):
        a.expect(5 * MINUTE_MS)
        a.tick(MINUTE_MS)
    assert len(a.records()) == 59


@pytest.mark.parametrize(
    "change",
    [
        {"peers": [replace(PEER, clock_ms=T0)]},
        {"peers": [PEER, replace(PEER, comparing=True)]},
        {"peers": [replace(PEER, in_sync=False)]},
        {"peers": [replace(PEER, answered=False)], "awake_s": 50},
        {"unheard": True, "awake_s": 50},
        {"lost_s": 60},
    ],
)
def test_an_alarm_waits_while_a_renewal_may_be_unseen(change):
    a = Host()
    a.expect()
    a.tick(MINUTE_MS, replace(ALONE, **change))
    assert a.shown() == []
    a.tick(0, replace(ALONE, peers=[PEER]))
    assert a.shown() == ["alarm"]


def test_a_node_that_stays_alone_rings_after_a_minute():
    a = Host()
    a.expect()
    a.tick(MINUTE_MS, replace(ALONE, unheard=True, awake_s=60 - WAKING_S))
    assert a.shown() == ["alarm"]


@pytest.mark.parametrize(("gap_ms", "shown"), [(MINUTE_MS - 1, []), (MINUTE_MS + 1, ["alarm"])])
def test_the_alarm_of_a_cut_off_node_is_withdrawn_only_if_it_is_false(gap_ms, shown):
    a, cut = Host(), Host()
    cut.take(*a.plans.schedule(NAME, PostedRecord("alarm"), a.wall_ms + MINUTE_MS).records)
    for _ in range(3):
        a.wall_ms += gap_ms
        a.plans.schedule(NAME, PostedRecord("alarm"), a.wall_ms + MINUTE_MS)
    cut.tick(3 * gap_ms)
    assert cut.shown() == ["alarm"]
    a.heard()
    a.take(*cut.records())
    assert [e.record.raw for e in a.heard(RecordStored) if not is_hidden(e.record)] == shown
    cut.take(*a.records())
    assert cut.shown() == shown


def test_a_full_store_refuses_plans_but_sends_those_it_took():
    a = Host(limits=StoreLimits(32))
    a.expect()
    for number in range(31):
        a.post(str(number))
    assert a.plans.schedule("other", PostedRecord("x"), T0 + HOUR_MS).verdict.code == "store-full"
    a.tick(MINUTE_MS)
    assert "alarm" in a.shown()


@pytest.mark.parametrize(
    ("name", "posted", "in_ms", "code", "words"),
    [
        (NAME, PostedRecord("x"), -HOUR_MS, "bad-delay", "1h in the past"),
        (NAME, PostedRecord("x"), 5_000, "bad-delay", "too near"),
        (NAME, PostedRecord("x"), 7 * TTL_MS + 1, "bad-delay", "from 10s to 7d"),
        (NAME, PostedRecord("é" * (TEXT_BYTES_MAX // 2 + 1)), HOUR_MS, "too-large", "65538 bytes"),
        (NAME, PostedRecord(""), HOUR_MS, "empty-field", "empty"),
        (NAME, PostedRecord("\ud800"), HOUR_MS, "bad-json", "Unicode"),
        (NAME, PostedRecord("x", attributes={"planned": "1"}), HOUR_MS, "bad-attribute", "'planned'"),
        (NAME, PostedRecord("x", "other/1"), HOUR_MS, "bad-attribute", NAME),
        ("a\nb", PostedRecord("x"), HOUR_MS, "bad-id", "control"),
        (".later/x", PostedRecord("x"), HOUR_MS, "bad-id", "reserved"),
    ],
)
def test_a_refusal_gives_the_reason_and_stores_nothing(name, posted, in_ms, code, words):
    a = Host()
    verdict = a.plans.schedule(name, posted, T0 + in_ms, "back").verdict
    assert (verdict.code, a.records(), len(a.scheduler.index)) == (code, [], 0)
    assert words in verdict.reason


def test_the_longest_text_is_sent_even_if_json_inflates_it():
    a = Host()
    assert isinstance(a.plans.schedule(NAME, PostedRecord("\1" * TEXT_BYTES_MAX), T0 + HOUR_MS), Scheduled)
    a.tick(HOUR_MS)
    assert a.shown() == ["\1" * TEXT_BYTES_MAX]


def test_clients_cannot_set_planned():
    (answer,) = Host().admission.submit_many([PostedRecord("x", attributes={"planned": "1"})], T0)
    assert (answer.result, answer.verdict.code) == (PostResult.REFUSED, "bad-attribute")


# Never change this: journals hold such records, and nodes of all releases must derive the same copies.
VERSION_1 = (
    '{"name":"a/b","planned":1800000000000,"since":1799999000000,"gap":60000,"due_at":1800093600000,'
    '"id":"a/1","raw":"grüß\\n","label":"planned: 1800000000000\\nseries: b\\n","expects":true}'
)
VERSION_1_ID = ".later/plan-v1/a20e3e4deb7cb4ff8e720f3d"


def test_a_stored_plan_of_version_1_is_read_copied_and_sent():
    record = Record.of(VERSION_1_ID, VERSION_1, sign(VERSION_1), T0, "ttl: 3600\n", TTL_MS)
    plan = read_plan(record)
    assert [draft_of(plan, number, Lifetimes(TTL_MS)) for number in (0, 2)] == [
        (VERSION_1_ID, VERSION_1, "ttl: 3600\n", T0),
        (VERSION_1_ID + "~2", VERSION_1, "ttl: 86400\n", T0 + 25 * HOUR_MS // 2),
    ]
    a = Host(wall_ms=T0 + 26 * HOUR_MS)
    a.start([record])
    a.tick()
    assert a.shown() == ["grüß\n"]


@pytest.mark.parametrize(
    "raw",
    [
        "junk",
        "[" * 9_999,
        '{"name":1}',
        StoredPlan("a", T0, T0, 0, T0 + 1, "a", "x", "no label").text,
        StoredPlan("a", T0, T0, 0, T0 + 1, "", "x", f"planned: {T0}\n").text,
        StoredPlan("a", 2**52, T0).text,
    ],
    ids=range(6),
)
def test_a_malformed_plan_is_ignored(raw):
    a = Host()
    a.take(
        Record.of(VERSION_1_ID, raw, a.chain.sign(VERSION_1_ID, raw, "ttl: 60\n"), T0, "ttl: 60\n", TTL_MS)
    )
    assert (len(a.records()), len(a.scheduler.index)) == (1, 0)


def test_a_full_node_notes_plans_only_up_to_the_limits_of_its_store():
    a, full = Host(), Host(limits=StoreLimits(4))
    for number in range(9):
        full.take(*a.expect(name=f"a/{number}").records)
    assert full.plans.counts() == (4, 0)
    a.wall_ms += 1000
    full.take(*a.expect(name="a/0").records)
    assert full.plans.get("a/0") == a.plans.get("a/0")


def test_a_plan_that_the_store_takes_is_noted_even_if_the_index_is_full():
    a, small = Host(), Host(limits=StoreLimits(4))
    for number in range(5):
        small.take(*a.expect(TTL_MS, f"a/{number}").records)
        a.wall_ms = small.wall_ms = a.wall_ms + 2 * HOUR_MS
    assert small.plans.counts() == (5, 0)


@pytest.mark.parametrize(("ttl_ms", "code"), [(2 * MINUTE_MS - 1, "bad-ttl"), (2 * MINUTE_MS, None)])
def test_a_ttl_that_clock_skew_could_use_up_takes_no_plans(ttl_ms, code):
    a = Host(ttl_ms=ttl_ms)
    done = a.plans.schedule(NAME, PostedRecord("alarm"), a.wall_ms + MINUTE_MS, "back", "failed")
    assert (done.verdict.code if isinstance(done, Submission) else None) == code
    assert bool(a.records()) == (code is None)


@pytest.mark.parametrize(("heals_ms", "set_later"), [(0, False), (20_000, False), (20_000, True)])
def test_a_message_that_two_nodes_took_across_a_cut_comes_once(heals_ms, set_later):
    """The second plan looks like a renewal, and must not prove their common message false."""
    a, b, posted = Host(), Host(), PostedRecord("bins", "backups/1", None, {"series": "nightly"})
    b.wall_ms += 10_000
    for host in (a, b):
        host.plans.schedule(NAME, posted, host.wall_ms + MINUTE_MS)
    a.tick(MINUTE_MS + heals_ms)
    b.tick(a.wall_ms - b.wall_ms)
    if set_later:
        b.admission.submit_many([PostedRecord("done", "backups/2", None, {"series": "nightly"})], b.wall_ms)
    for _ in range(2):
        ours, theirs = a.records(), b.records()
        b.take(*ours)
        a.take(*theirs)
        for host in (a, b):
            host.tick(MINUTE_MS)
    assert [sorted(host.shown()) for host in (a, b)] == [["bins", *["done"] * set_later]] * 2
    assert [host.scheduler.totals[key] for host in (a, b) for key in ("missed", "withdrawn")] == [0] * 4


def test_a_plan_that_a_start_has_no_room_for_still_fires(tmp_path):
    first = Host()
    first.post("log")
    first.tick(1)
    first.expect()
    create_journal(tmp_path / "journal.sqlite", first.records())
    with closing(open_store(TTL_MS, StoreLimits(records_max=1), tmp_path, first.wall_ms)) as store:
        assert store.report.left_out
        host = Host(wall_ms=first.wall_ms)
        host.start(store.report.take_expired_plans())
    host.tick()
    host.tick(2 * MINUTE_MS)
    assert host.shown() == ["alarm"]


def test_a_value_follows_the_newest_one_of_a_clock_that_was_ahead_although_its_name_has_no_plan():
    host = Host()
    for text, host.wall_ms in (("old", T0 + 5_000), ("new", T0)):
        post = PostedRecord(text, f"home/{text}", None, {"series": "heat"})
        host.admission.submit_many([post], host.wall_ms)
    assert host.values.newest("home/heat").raw == "new"


def test_a_scheduled_value_follows_an_earlier_one_of_a_clock_that_was_ahead():
    host = Host()
    host.admission.submit_many([PostedRecord("old", "home/old", None, {"series": "heat"})], T0 + 30_000)
    host.expect(name="home/heat")
    host.tick(2 * MINUTE_MS)
    assert host.values.newest("home/heat").raw == "alarm"
