"""Retracting a text, and hiding what clients must not see."""

import pytest

from eventbus import RecordRetracted, RecordStored
from node.admission import PostedRecord, PostResult, Submission
from tests.node.admissions import PEER, T0, TTL_MS, Replica, make, wire
from validator import Record
from validator.series_note import note_id, read_note


@pytest.fixture
def admission() -> Replica:
    return Replica()


def code(submission: Submission) -> str:
    return submission.verdict.code if submission.verdict else ""


def post(admission: Replica, **fields: object) -> Submission:
    return admission.admission.submit_many([PostedRecord(**{"raw": "hello", **fields})], admission.wall_ms)[0]


def test_a_withdrawal_takes_the_place_of_the_text_and_uses_up_the_id(admission: Replica) -> None:
    """The event names the lost text by its digest only. Nobody can post the id again, not even with the same
    text, because a client that repeats its post would bring the text back."""
    text = admission.post("a")
    admission.heard()
    gone = admission.admission.retract("a", None, T0)
    assert (gone.result, gone.held) == (PostResult.STORED, True)
    assert gone.record is not None
    assert (gone.record.is_tombstone, gone.record.raw, gone.record.id) == (True, "", "a")
    assert admission.heard(RecordRetracted, RecordStored) == [
        RecordRetracted(gone.record, text.digest, ""),
        RecordStored(2, gone.record, ""),
    ]
    again = post(admission, id="a")
    assert (again.result, code(again), again.record) == (PostResult.RETRACTED, "retracted", gone.record)
    admission.take(text)  # a late copy
    assert admission.records() == [gone.record]
    admission.wall_ms = gone.record.ends_at(TTL_MS)
    assert post(admission, id="a").result is PostResult.STORED


def test_a_peers_tombstone_names_the_lost_text(admission: Replica) -> None:
    """Listeners must drop their copies, and a client that waits for the text must not count this node."""
    text = admission.post("a")
    tombstone = make("a", "")
    assert admission.admission.admit([wire(tombstone)], PEER, T0).lost == [text.digest]
    assert admission.heard(RecordRetracted) == [RecordRetracted(tombstone, text.digest, PEER)]


def test_a_tombstone_that_the_node_makes_itself_is_announced_once(admission: Replica) -> None:
    text = admission.post("a")
    assert admission.admission.store_tombstone(text, T0)
    assert not admission.admission.store_tombstone(text, T0 + 1)
    (tombstone,) = admission.records()
    assert admission.heard(RecordRetracted) == [RecordRetracted(tombstone, text.digest, "")]


@pytest.mark.parametrize("by", ["a client", "a peer", "a node that lacks the text"])
def test_every_retraction_of_a_value_leaves_the_name_of_its_series(admission: Replica, by: str) -> None:
    """A phone knows the notification by its series, and would otherwise go on showing the text."""
    text = post(admission, id="home/1", attributes={"series": "door"}).record
    if by == "a client":
        admission.admission.retract(text.id, None, T0)
    elif by == "a peer":
        admission.take(make(text.id, ""))
    else:
        admission = Replica()
        admission.admission.store_tombstone(text, T0)
    (note,) = (event.record for event in admission.heard(RecordStored) if event.record.id == note_id(text.id))
    assert read_note(note.raw) == (text.time_stamp, "door")


def test_an_id_that_the_node_does_not_hold_can_be_taken_back(admission: Replica) -> None:
    """The text may still be on its way here. A repeated withdrawal is a success too, and lasts longer."""
    first = admission.admission.retract("a", None, T0)
    assert (first.result, first.held) == (PostResult.STORED, False)
    admission.take(make("a"))
    assert admission.records() == [first.record]
    again = admission.admission.retract("a", None, T0 + 5)
    assert (again.result, again.held) == (PostResult.STORED, True)
    assert again.record is not None
    assert again.record.time_stamp == T0 + 5


def test_a_withdrawal_covers_the_loser_of_a_conflict_too() -> None:
    """Two nodes have accepted different texts under one id. One of them is retracted, and none stays."""
    one, other = Replica(), Replica()
    one.post("a", "one")
    loser = other.post("a", "other")
    gone = one.admission.retract("a", None, T0).record
    assert gone is not None
    one.take(loser)
    other.take(gone)
    assert one.records() == other.records() == [gone]


def test_a_withdrawal_does_not_end_before_a_text_from_a_faster_clock() -> None:
    """Otherwise the text could return from another node. The stamps of this node do not run ahead for it."""
    admission = Replica()
    ahead = make("a", time_stamp=T0 + 50_000)
    admission.take(ahead)
    gone = admission.admission.retract("a", None, T0).record
    assert gone is not None
    assert gone.time_stamp == ahead.time_stamp
    assert admission.post("b").time_stamp == T0 + 1


def test_a_text_can_be_taken_back_after_the_clock_was_set_back() -> None:
    """The text is from the future then, and so would be a withdrawal with the same time."""
    admission = Replica()
    admission.take(make("a", time_stamp=T0))
    assert admission.admission.retract("a", None, T0 - 3_600_000).result is PostResult.STORED


def test_an_empty_text_never_withdraws_anything(admission: Replica) -> None:
    """An empty pipe posts an empty text. Only `retract` makes a record without text."""
    admission.post("a")
    assert code(post(admission, id="a", raw="")) == "empty-field"
    assert [r.raw for r in admission.records()] == ["hello"]


def test_only_nodes_write_ids_that_begin_with_a_dot(admission: Replica) -> None:
    """A client can neither post nor retract such an id. A peer can send such a record."""
    assert code(post(admission, id=".media/1")) == "bad-id"
    assert code(admission.admission.retract(".media/1", None, T0)) == "bad-id"
    admission.admission.admit([wire(make(".media/1"))], PEER, T0)
    assert [r.id for r in admission.records()] == [".media/1"]


def test_a_record_wears_its_attributes_and_ends_after_its_own_life(admission: Replica) -> None:
    """The node keeps the attributes as a label and shortens the life of the record."""
    record = post(admission, id="a", attributes={"title": "Door", "priority": "high"}, ttl="10m").record
    assert record is not None
    assert record.label == "priority: high\ntitle: Door\nttl: 600\n"
    assert (record.time_stamp, record.ends_at(TTL_MS)) == (T0, T0 + 600_000)
    assert admission.store.get("a", T0 + 599_999) == record
    assert admission.store.get("a", T0 + 600_000) is None


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"attributes": {"colour": "red"}}, "bad-attribute"),
        ({"attributes": {"title": "two\nlines"}}, "bad-attribute"),
        ({"attributes": {"title": "x" * 2041}}, "bad-attribute"),
        ({"attributes": {"title": "x" * 2040}}, ""),
        ({"attributes": {"ttl": "10m"}}, ""),
        ({"ttl": 10}, ""),
        ({"ttl": "24h"}, ""),
        ({"ttl": "soon"}, "bad-ttl"),
        ({"ttl": 9}, "bad-ttl"),
        ({"ttl": "10500ms"}, "bad-ttl"),
        ({"ttl": "25h"}, "bad-ttl"),
        ({"attributes": {"title": "\ud800"}}, "bad-json"),
    ],
)
def test_bad_attributes_are_refused_by_name(
    admission: Replica, fields: dict[str, object], expected: str
) -> None:
    """Each error names the attribute and the limit that it met."""
    submission = post(admission, **fields)
    assert code(submission) == expected
    if submission.verdict and expected != "bad-json":
        assert any(name in submission.verdict.reason for name in ("colour", "title", "too long", "ttl"))


def test_a_ttl_above_the_clusters_names_the_setting(admission: Replica) -> None:
    assert post(admission, ttl="3d").verdict.reason == (
        "ttl: '3d' is longer than the cluster's 1d; set that with --ttl on all nodes, to at most 7d"
    )


def test_the_same_record_is_the_same_text_with_the_same_label(admission: Replica) -> None:
    """Without a label only the text must be equal. A conflict names the attribute that differs."""
    first: Record | None = post(admission, id="a", attributes={"title": "Door"}).record
    assert post(admission, id="a").record == first
    assert post(admission, id="a", attributes={"title": "Door"}).result is PostResult.EXISTS
    other = post(admission, id="a", attributes={"title": "Gate"})
    assert (other.result, code(other)) == (PostResult.CONFLICT, "id-conflict")
    assert other.verdict is not None
    assert "another title" in other.verdict.reason


def test_the_later_of_two_withdrawals_stays_so_that_no_text_returns() -> None:
    """A third node was cut off for a day and still has a text from between the two withdrawals. It comes back
    when the first withdrawal has ended.
    """
    admission = Replica()
    first = admission.admission.retract("a", None, T0).record
    between = make("a", time_stamp=T0 + TTL_MS // 2)
    other = Replica(wall_ms=T0 + TTL_MS // 2 + 1)
    second = other.admission.retract("a", None, other.wall_ms).record
    assert first is not None
    assert second is not None
    admission.wall_ms = other.wall_ms
    admission.take(second)
    other.take(first)
    assert admission.records() == other.records() == [second]
    for node in (admission, other):
        node.wall_ms = first.ends_at(TTL_MS) + 1
        node.take(between)
        assert node.records() == [second]
