"""The desk, which decides about every record that clients and peers send."""

from contextlib import closing
from itertools import pairwise
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from cluster.protocol.messages import WireRecord
from eventbus import RecordStored, RecordSuperseded
from node.admission import RUN_AHEAD_MS_MAX, Admission, PostedRecord, PostResult
from node.admission.custom_validators import CustomValidators
from node.names.new_id import new_id
from storage import MemoryStore, StoreLimits
from tests.node.admissions import PEER, T0, TTL_MS, Published, Replica, make, wire
from tests.storage.journals import open_journal
from tests.vectors import MD5_TWINS, MD5_TWINS_SIGNATURE
from validator import ACCEPT, FUTURE_MS_MAX, Outcome, Record, Verdict, default_chain, sign

# --- from a client --------------------------------------------------------------------------------------


def test_a_new_record_is_stored_stamped_and_published_once() -> None:
    """A stored record can be read at once, has the desk's time stamp, and causes exactly one event."""
    admission = Replica()
    submission = admission.admission.submit("a", "hello", sign("hello"), T0)
    assert submission.result is PostResult.STORED
    assert submission.record == make("a")
    assert admission.records() == [make("a")]
    assert admission.heard() == [RecordStored(1, make("a"), "")]
    assert admission.admission.totals["accepted"] == 1


@pytest.mark.parametrize("wrong", ["", "0" * 32])
def test_a_wrong_signature_is_refused_among_posts_that_the_node_signs(wrong: str) -> None:
    posts = [PostedRecord("one", "a"), PostedRecord("two", "b", wrong), PostedRecord("three", "c")]
    results = [each.result for each in Replica().admission.submit_many(posts, T0)]
    assert results == [PostResult.STORED, PostResult.REFUSED, PostResult.STORED]


def test_posts_that_the_node_signs_are_checked_for_all_else() -> None:
    good, bad = Replica().admission.submit_many([PostedRecord("one", "a"), PostedRecord("two", "b\t")], T0)
    assert good.record is not None
    assert default_chain(TTL_MS).check(good.record, T0) is ACCEPT
    assert bad.verdict is not None
    assert bad.verdict.code == "bad-id"


def test_the_same_again_exists_and_keeps_its_time() -> None:
    """A client may safely repeat a post.

    The record keeps its first time stamp, and there is no second event.
    """
    admission = Replica()
    first = admission.post("a")
    admission.heard()
    again = admission.admission.submit("a", "hello", sign("hello").upper(), T0 + 5000)
    assert (again.result, again.record) == (PostResult.EXISTS, first)
    assert admission.heard() == []
    assert admission.admission.totals["duplicate"] == 1


def test_another_raw_under_the_same_id_conflicts_and_the_first_stays() -> None:
    """A record is never silently replaced. The answer contains the record that already has this id."""
    admission = Replica()
    first = admission.post("a", "one")
    admission.heard()
    second = admission.admission.submit("a", "two", None, T0 + 1)
    assert (second.result, second.record) == (PostResult.CONFLICT, first)
    assert admission.records() == [first]
    assert admission.heard() == []
    assert admission.admission.totals["conflict"] == 1


def test_a_post_does_not_replace_a_record_from_a_faster_clock() -> None:
    """The post has the earlier time stamp, so between peers it would win."""
    replica = Replica()
    first = make("a", "one", T0 + 5000)
    replica.take(first)
    assert replica.admission.submit("a", "two", None, T0).result is PostResult.CONFLICT
    assert replica.records() == [first]


def test_a_custom_validator_cannot_accept_what_the_chain_refuses() -> None:
    custom = CustomValidators([SimpleNamespace(name="anything", check=lambda record, wall_ms: ACCEPT)])
    admission = Admission(MemoryStore(TTL_MS), default_chain(TTL_MS), Published(), TTL_MS, custom=custom)
    forged = Record.of("a", "hello", sign("other"), T0)
    assert admission.submit(forged.id, forged.raw, forged.signature, T0).result is PostResult.REFUSED
    assert admission.admit([wire(forged)], PEER, T0).stored == []


@pytest.mark.parametrize(
    ("posted", "is_alert", "code"),
    [
        (PostedRecord("good", "a", "0" * 32), False, "bad-signature"),
        (PostedRecord("good", "a", "0" * 32), True, "bad-signature"),
        (PostedRecord("rude", "a"), False, "invalid-record"),
    ],
)
def test_a_dry_run_refuses_what_a_post_would_refuse(posted, is_alert, code):
    """A scheduled message is acknowledged after a dry run, and no client hears of a later refusal."""
    polite = SimpleNamespace(
        name="polite", check=lambda record, _: ACCEPT if record.raw == "good" else Verdict(Outcome.REJECT)
    )
    admission = Admission(
        MemoryStore(TTL_MS), default_chain(TTL_MS), Published(), TTL_MS, custom=CustomValidators([polite])
    )
    answers = admission.dry_run(posted, T0, is_alert=is_alert), *admission.submit_many([posted], T0)
    assert [answer.verdict.code for answer in answers] == [code, code]
    assert admission.dry_run(PostedRecord("rude", "a"), T0, is_alert=True) == make("a", "rude")


def test_while_the_disk_fails_only_a_repeated_post_succeeds(monkeypatch):
    replica = Replica()
    first = replica.post("a")
    monkeypatch.setattr(MemoryStore, "trouble", "the disk is gone")
    again, new = replica.admission.submit_many([PostedRecord("hello", "a"), PostedRecord("hello", "b")], T0)
    assert (again.result, new.verdict.code) == (PostResult.EXISTS, "not-durable")
    assert replica.records() == [first]


def test_a_batch_that_repeats_labels_gets_the_answers_of_single_posts() -> None:
    """Values look like other lines. The cluster's own TTL stays in a label only if that is signed."""
    rng = Random(0)
    values = ["60", "ttl: 60", "set ttl: 60", "a\nttl: 60", "a\ntitle: b", "", "é", "\ud800"]
    posts = [
        PostedRecord(
            "text",
            f"a/{n}",
            rng.choice([None, sign("text")]),
            {name: rng.choice(values) for name in rng.sample(["title", "tags", "ttl"], rng.randrange(3))},
            rng.choice([None, None, 60, "60", "5s", TTL_MS // 1000]),
        )
        for n in range(900)
    ]
    single = Replica().admission
    expected = [single.submit_many([posted], T0)[0] for posted in posts]
    found = Replica().admission.submit_many(posts, T0)
    assert {each.result for each in expected} == {PostResult.STORED, PostResult.REFUSED}
    assert [(each.verdict, each.record and (each.record.label, each.record.cut_ms)) for each in found] == [
        (each.verdict, each.record and (each.record.label, each.record.cut_ms)) for each in expected
    ]


def test_a_batch_is_handled_record_by_record_in_order() -> None:
    """A refused record does not affect the others. If an id is posted twice, the first record stays."""
    admission = Replica()
    posts = [
        PostedRecord("one", "a"),
        PostedRecord("two", "b", "f" * 32),
        PostedRecord("other", "a"),
        PostedRecord("one", "a"),
        PostedRecord("three", "c"),
    ]
    submissions = admission.admission.submit_many(posts, T0)
    results = [s.result.value for s in submissions]
    assert results == ["stored", "refused", "conflict", "exists", "stored"]
    # each post used up one time stamp, refused or not
    one, three = make("a", "one", T0), make("c", "three", T0 + 4)
    assert [s.record for s in submissions] == [one, None, one, one, three]
    assert admission.heard() == [RecordStored(1, one, ""), RecordStored(2, three, "")]
    assert admission.admission.totals["accepted"] == 2


@pytest.mark.parametrize(
    ("id", "later_ms", "is_held"),
    [("text", 0, True), ("tombstone", 0, True), ("other", 0, False), ("text", TTL_MS, False)],
)
def test_an_id_is_held_by_a_living_text_or_tombstone(id, later_ms, is_held):
    replica = Replica()
    replica.store.add_many([make("text"), make("tombstone", "")], T0)
    assert replica.admission.holds(id, T0 + later_ms) is is_held


def test_an_id_is_free_again_when_its_records_life_is_over() -> None:
    """An expired record no longer blocks its id, even before the sweep has deleted it."""
    admission = Replica()
    admission.post("a", "one")
    admission.wall_ms = T0 + TTL_MS - 1
    assert admission.admission.submit("a", "two", None, admission.wall_ms).result is PostResult.CONFLICT
    admission.wall_ms += 1
    assert admission.admission.submit("a", "two", None, admission.wall_ms).result is PostResult.STORED
    assert [r.raw for r in admission.records()] == ["two"]


@pytest.mark.parametrize(
    ("limits", "which"), [(StoreLimits(1, 10_000), "records"), (StoreLimits(100, 80), "bytes")]
)
def test_a_full_store_refuses_what_is_new_and_keeps_what_it_has(limits: StoreLimits, which: str) -> None:
    """No record is deleted early to make room. Repeated posts of stored records still succeed."""
    admission = Replica(limits=limits)
    first = admission.post("a")
    refused = admission.admission.submit("b", "y" * 50, None, T0)
    assert (refused.result, refused.record) == (PostResult.FULL, None)
    assert refused.verdict is not None
    assert refused.verdict.code == "store-full"
    assert which in refused.verdict.reason
    assert admission.records() == [first]
    assert admission.admission.submit("a", "hello", None, T0).result is PostResult.EXISTS
    assert admission.admission.submit("b", "y" * 40, None, T0 + TTL_MS).result is PostResult.STORED
    assert admission.admission.totals["full"] == 1


@pytest.mark.parametrize(
    ("id", "raw", "signature", "code"),
    [
        ("", "hello", None, "empty-field"),
        ("a", "", None, "empty-field"),
        ("a", "hello", "", "empty-field"),
        ("a\n", "hello", None, "bad-id"),
        ("x" * 257, "hello", None, "too-large"),
        ("a", "hello", "0" * 32, "bad-signature"),
        ("a\ud800", "hello", None, "bad-json"),
        ("a", "hello\udfff", None, "bad-json"),
        ("a", "hello\udfff", "0" * 32, "bad-json"),
        ("a", "hello", "\ud800", "bad-json"),
    ],
)
def test_invalid_records_are_refused_with_the_reason(
    id: str, raw: str, signature: str | None, code: str
) -> None:
    """An invalid record is not stored and causes no event. The answer gives the reason."""
    admission = Replica()
    submission = admission.admission.submit(id, raw, signature, T0)
    assert submission.result is PostResult.REFUSED
    assert submission.verdict is not None
    assert submission.verdict.code == code
    assert submission.verdict.reason
    assert admission.records() == []
    assert admission.heard() == []
    assert admission.admission.totals["rejected"] == 1


def test_without_id_and_signature_the_desk_makes_both() -> None:
    """A client may send only a text. The node then makes an id and a signature."""
    admission = Replica()
    ids: list[str] = []
    for _ in range(50):
        admission.wall_ms += 1
        record = admission.post(None)
        assert record.signature == sign("hello")
        ids.append(record.id)
    assert ids == sorted(set(ids))


@pytest.mark.parametrize("wall_ms", [0, T0, 2**48 - 1, 2**48])
def test_a_made_id_is_26_letters_of_an_unmistakable_alphabet(wall_ms: int) -> None:
    """An id made by the node has the right form whatever the clock shows, and is always new."""
    one, other = new_id(wall_ms), new_id(wall_ms)
    assert one != other
    assert one[:10] == other[:10]
    assert len(one) == 26
    assert set(one) <= set("0123456789abcdefghjkmnpqrstvwxyz")


# --- time stamps ----------------------------------------------------------------------------------------


def stamps(admission: Replica, count: int) -> list[int]:
    return [admission.post(None).time_stamp for _ in range(count)]


def test_a_burst_of_a_thousand_in_one_millisecond_keeps_its_order() -> None:
    """Each time stamp is larger than the one before, so records are listed in the order of posting."""
    admission = Replica()
    burst = stamps(admission, 1000)
    assert burst == list(range(T0, T0 + 1000))
    assert [r.time_stamp for r in admission.records()] == burst


@pytest.mark.heavy
def test_time_stamps_run_ahead_of_the_clock_by_a_second_at_most() -> None:
    """Other nodes refuse records that are too far in the future, so time stamps must stay near the clock."""
    admission = Replica()
    flood = stamps(admission, 3000)
    assert flood == sorted(flood)
    assert flood[RUN_AHEAD_MS_MAX:] == [T0 + RUN_AHEAD_MS_MAX] * (3000 - RUN_AHEAD_MS_MAX)
    admission.wall_ms += 1
    assert stamps(admission, 2) == [T0 + RUN_AHEAD_MS_MAX + 1] * 2
    admission.wall_ms += 5000
    assert stamps(admission, 2) == [T0 + 5001, T0 + 5002]


@pytest.mark.parametrize("back_ms", [1, RUN_AHEAD_MS_MAX, 2 * RUN_AHEAD_MS_MAX - 10])
def test_time_stamps_never_decrease_when_the_clock_wavers(back_ms: int) -> None:
    """If the clock goes back a little, clients can still post, and time stamps do not go back."""
    admission = Replica()
    before = stamps(admission, 3)
    admission.wall_ms -= back_ms
    after = stamps(admission, 3)
    assert all(a <= b for a, b in pairwise(before + after))


@pytest.mark.parametrize("back_ms", [3 * RUN_AHEAD_MS_MAX, FUTURE_MS_MAX + 1, TTL_MS * 2])
def test_time_stamps_follow_a_clock_that_was_set_back(back_ms: int) -> None:
    """If the clock is set back a lot, new time stamps use the new time.

    Other nodes would refuse time stamps of the old clock, and those records would live too long.
    """
    admission = Replica()
    stamps(admission, 3)
    admission.wall_ms -= back_ms
    after = stamps(admission, 3)
    assert after == [admission.wall_ms, admission.wall_ms + 1, admission.wall_ms + 2]


def test_a_clock_set_back_does_not_let_a_wrong_signature_pass() -> None:
    """Signatures are checked even if the clock was set back."""
    admission = Replica()
    stamps(admission, 3)
    admission.wall_ms -= 3_600_000
    submission = admission.admission.submit("id", "raw", "f" * 32, admission.wall_ms)
    assert submission.result is PostResult.REFUSED


def test_a_clock_set_back_does_not_shorten_a_records_life_elsewhere() -> None:
    """Time stamps may be up to one second ahead of the clock.

    Such a record must still be accepted by a node whose clock is 59 seconds behind.
    """
    admission, other = Replica(), Replica(wall_ms=T0 - FUTURE_MS_MAX + RUN_AHEAD_MS_MAX)
    last = [admission.post(None) for _ in range(2000)][-1]
    other.take(last)
    assert other.records() == [last]


# --- from a peer ----------------------------------------------------------------------------------------


def test_the_result_of_a_peers_batch_covers_each_record() -> None:
    """The result says which records are new, already known, ignored, or rejected."""
    admission = Replica()
    admission.take(make("held"), make("taken", "first", T0 - 5))
    admission.heard()
    known, new = make("held"), make("new")
    late, early = make("late", time_stamp=T0 - TTL_MS), make("early", time_stamp=T0 + FUTURE_MS_MAX + 1)
    loser = make("taken", "second", T0 - 4)
    forged = Record.of("forged", "hello", "0" * 32, T0)
    batch = [wire(r) for r in (known, new, late, early, loser, forged, new)]
    batch += [WireRecord("x", "\ud800", "s", T0), WireRecord("x", "hello", sign("hello"), -1)]
    result = admission.admission.admit(batch, PEER, T0)
    assert result.stored == [new.digest]
    assert result.known == [known.digest, new.digest]
    assert result.ignored == [late.digest, early.digest, loser.digest]
    assert result.rejected == 3
    assert not result.full
    assert admission.heard() == [RecordStored(3, new, PEER)]
    counted = {name: count for name, count in admission.admission.totals.items() if count}
    assert counted == {"relayed": 3, "duplicate": 2, "ignored": 3, "rejected": 3}


@pytest.mark.parametrize(
    ("age_ms", "stored"),
    [(TTL_MS, False), (TTL_MS - 1, True), (0, True), (-FUTURE_MS_MAX, True), (-FUTURE_MS_MAX - 1, False)],
)
def test_a_peers_record_is_taken_only_within_its_window(age_ms: int, stored: bool) -> None:
    """Expired records and records from too far in the future are refused, so they do not spread further."""
    admission = Replica()
    record = make("a", time_stamp=T0 - age_ms)
    result = admission.admission.admit([wire(record)], PEER, T0)
    assert (result.stored, result.ignored) == (([record.digest], []) if stored else ([], [record.digest]))
    assert bool(admission.heard()) == stored


def test_the_record_with_the_smaller_key_replaces_the_other() -> None:
    """If two records have the same id, the one with the smaller key stays.

    An event reports the replaced record.
    """
    admission = Replica()
    later, earlier = make("a", "later", T0), make("a", "earlier", T0 - 1)
    admission.take(later)
    admission.heard()
    admission.take(earlier)
    assert admission.records() == [earlier]
    assert admission.heard() == [RecordSuperseded(earlier, later), RecordStored(2, earlier, PEER)]
    assert admission.admission.totals["superseded"] == 1


def test_a_record_that_loses_against_a_stored_one_causes_no_event() -> None:
    """A record that loses against a stored one causes no event. It is only counted as ignored."""
    admission = Replica()
    earlier, later = make("a", "earlier", T0 - 1), make("a", "later", T0)
    admission.take(earlier)
    admission.heard()
    for peer in ("one", "two", "three"):
        assert admission.admission.admit([wire(later)], peer, T0).ignored == [later.digest]
    assert admission.heard() == []
    assert admission.records() == [earlier]
    assert (admission.admission.totals["superseded"], admission.admission.totals["ignored"]) == (0, 3)


def test_a_journal_that_is_behind_is_not_a_full_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the disk is slow, a client is asked to try again soon.

    The answer differs from that of a full store, which can stay full for hours.
    """
    monkeypatch.setattr("storage.journal.writer.QUEUED_RECORDS_MAX", 0)
    with closing(open_journal(tmp_path)) as store:
        admission = Admission(store, default_chain(TTL_MS), Published(), TTL_MS)
        verdict = admission.submit("id", "raw", None, T0).verdict
        assert verdict is not None
        assert verdict.code == "not-durable"
        assert "try again soon; nothing was stored" in verdict.reason
        assert store.get("id", T0) is None


def test_a_full_store_ignores_a_peers_record_and_says_that_it_is_full() -> None:
    """A full node tells its engine so, and the engine stops asking peers for records.

    A record that replaces another one is still accepted.
    """
    admission = Replica(limits=StoreLimits(records_max=1))
    admission.take(make("a", "one", T0))
    result = admission.admission.admit([wire(make("b"))], PEER, T0)
    assert result.full
    assert result.ignored == [make("b").digest]
    earlier = make("a", "two", T0 - 1)
    admission.take(earlier)
    assert admission.records() == [earlier]


# --- equal MD5 signatures -------------------------------------------------------------------------------


def test_md5_twins_under_two_ids_are_both_kept() -> None:
    """Two texts with the same MD5 signature are different records, whether a client or a peer sends them."""
    admission, other = Replica(), Replica()
    for id, raw in zip("ab", MD5_TWINS, strict=True):
        admission.post(id, raw)
    other.take(*admission.records())
    for each in (admission, other):
        assert [(r.raw, r.signature) for r in each.records()] == [(t, MD5_TWINS_SIGNATURE) for t in MD5_TWINS]


def test_md5_twins_under_one_id_conflict_here_and_have_one_winner_everywhere() -> None:
    """A different text under the same id is a conflict, even if the signature is the same."""
    one, other = Replica(), Replica()
    mine, yours = one.post("a", MD5_TWINS[0]), other.post("a", MD5_TWINS[1])
    assert one.admission.submit("a", MD5_TWINS[1], None, T0).result is PostResult.CONFLICT
    one.take(yours)
    other.take(mine)
    assert one.records() == other.records() == [min(mine, yours, key=lambda r: r.key)]
