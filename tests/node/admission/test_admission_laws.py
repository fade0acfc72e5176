"""Rules that the desk keeps in every order of events, tested with generated sequences."""

from dataclasses import dataclass

import pytest
from hypothesis import given
from hypothesis import strategies as st

from eventbus import RecordStored, RecordSuperseded
from node.admission import RUN_AHEAD_MS_MAX
from tests.node.admissions import MINUTE_MS, T0, Replica, make
from validator import FUTURE_MS_MAX, Record

TTL_MS = 30 * MINUTE_MS
SKEW_MS_MAX = 10 * MINUTE_MS

ids = st.sampled_from("abc")
raws = st.sampled_from(["x", "y", "z"])
skews = st.integers(-SKEW_MS_MAX, SKEW_MS_MAX)


@dataclass(frozen=True)
class Post:
    """A client posts a record."""

    id: str
    raw: str


@dataclass(frozen=True)
class Take:
    """A peer sends a record that was made `age_ms` ago on a clock that is wrong by `skew_ms`."""

    id: str
    raw: str
    skew_ms: int
    age_ms: int


@dataclass(frozen=True)
class Pass:
    """Time passes, or the clock is set forward or back by up to ten minutes."""

    ms: int


@dataclass(frozen=True)
class Sweep:
    """The node deletes expired records."""


edges = st.sampled_from([0, 1, TTL_MS - 1, TTL_MS, TTL_MS + 1, -FUTURE_MS_MAX, -FUTURE_MS_MAX - 1])
steps = st.one_of(
    st.builds(Post, ids, raws),
    st.builds(Take, ids, raws, skews, edges | st.integers(0, 2 * TTL_MS)),
    st.builds(Pass, skews | st.just(TTL_MS) | st.just(TTL_MS - 1)),
    st.builds(Sweep),
)


def check_what_is_readable(admission: Replica) -> None:
    """Check that no expired record can be read in any way, and that each id appears once."""
    readable = admission.records()
    assert all(r.time_stamp + admission.ttl_ms > admission.wall_ms for r in readable)
    assert len({r.id for r in readable}) == len(readable)
    assert [r for _, r in admission.store.arrivals(0, admission.wall_ms, 1000) if r not in readable] == []
    for record in [admission.store.get(id, admission.wall_ms) for id in "abc"]:
        assert record is None or record in readable


def do(admission: Replica, step: Post | Take | Pass | Sweep) -> None:
    match step:
        case Post():
            admission.post_any(step.id, step.raw)
        case Take():
            admission.take(make(step.id, step.raw, admission.wall_ms + step.skew_ms - step.age_ms))
        case Pass():
            admission.wall_ms += step.ms
        case Sweep():
            admission.store.expire(admission.wall_ms, 1000)


@pytest.mark.heavy
@given(st.lists(steps, max_size=40))
def test_no_record_is_readable_past_its_end_and_none_is_immortal(
    story: list[Post | Take | Pass | Sweep],
) -> None:
    """Whatever the order of events and the clocks: every record expires, and the store ends up empty."""
    admission = Replica(ttl_ms=TTL_MS)
    latest_ms = admission.wall_ms
    for step in story:
        do(admission, step)
        latest_ms = max(latest_ms, admission.wall_ms)
        check_what_is_readable(admission)
    admission.wall_ms = latest_ms + max(FUTURE_MS_MAX, RUN_AHEAD_MS_MAX) + TTL_MS
    assert admission.records() == []
    admission.store.expire(admission.wall_ms, 1000)
    left = admission.store.statistics()
    assert (left.records, left.bytes) == (0, 0)


@given(st.lists(steps, max_size=40))
def test_the_bell_rings_exactly_once_for_every_new_record(story: list[Post | Take | Pass | Sweep]) -> None:
    """Each record that enters the store causes one RecordStored event, in order. Nothing else causes one."""
    admission = Replica(ttl_ms=TTL_MS)
    for step in story:
        held = {r.digest for r in admission.records()}
        seq = admission.store.statistics().seq
        do(admission, step)
        told = [e for e in admission.heard(RecordStored) if isinstance(e, RecordStored)]
        assert [e.seq for e in told] == list(range(seq + 1, admission.store.statistics().seq + 1))
        fresh = {r.digest for r in admission.records()} - held
        if isinstance(step, Post | Take):
            assert {e.record.digest for e in told} == fresh
        else:
            assert told == []


@pytest.mark.heavy
@given(st.data(), st.permutations(range(12)))
def test_any_order_of_arrival_leaves_the_same_records(data: st.DataObject, order: list[int]) -> None:
    """Nodes that receive the same records hold the same records.

    The order does not matter, and repeated records change nothing.
    """
    times = st.integers(T0 - 2, T0 + 2)
    records = [make(data.draw(ids), data.draw(raws), data.draw(times)) for _ in range(6)]
    straight, shuffled = Replica(), Replica()
    straight.take(*records)
    shuffled.take(*(records[i % 6] for i in order))
    smallest = {id: min((r.key for r in records if r.id == id), default=None) for id in "abc"}
    assert {r.key for r in straight.records()} == {key for key in smallest.values() if key}
    assert shuffled.records() == straight.records()


@pytest.mark.heavy
@given(
    st.lists(st.tuples(ids, raws, st.booleans()), max_size=8),
    st.integers(-30_000, 30_000),
)
def test_two_nodes_that_took_different_raws_agree_after_an_exchange(
    posts: list[tuple[str, str, bool]], skew_ms: int
) -> None:
    """For each id, both nodes keep the record with the smaller key.

    Each node reports the records that it replaced.
    """
    desks = Replica(), Replica(wall_ms=T0 + skew_ms)
    accepted: list[list[Record]] = [[], []]
    for id, raw, second in posts:
        record = desks[second].post_any(id, raw)
        if record is not None and record not in accepted[second]:
            accepted[second].append(record)
    offered = [list(reversed(d.records())) for d in desks]
    desks[0].take(*offered[1], *offered[1])
    desks[1].take(*offered[0])
    assert desks[0].records() == desks[1].records()
    for id in "abc":
        claims = sorted((r for rs in accepted for r in rs if r.id == id), key=lambda r: r.key)
        assert [r for r in desks[0].records() if r.id == id] == claims[:1]
    for admission, mine in zip(desks, accepted, strict=True):
        lost = {e.loser.key for e in admission.heard(RecordSuperseded) if isinstance(e, RecordSuperseded)}
        assert {r.key for r in mine if r not in admission.records()} <= lost
