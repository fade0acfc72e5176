"""Check rules that every store must follow for any records, in any order and with any clock.

Hypothesis generates the records, the clocks and the reads.
"""

from contextlib import closing

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from storage import IdTaken, Inserted, Store, StoreFull, StoreLimits
from storage.memory.store import RESERVE_PARTS
from tests.contracts.stores import (
    LIMITS,
    MINUTE_MS,
    T0,
    TTL_MS,
    MakeStore,
    every_store,
    make_record,
    snapshot,
)
from tests.fakes.precedence import winner
from validator import Record
from validator.special import may_use_reserve

conflicting = st.lists(
    st.builds(
        make_record,
        st.sampled_from("abc"),
        st.integers(T0, T0 + 3),
        st.sampled_from(["x", "yy", "zzz", ""]),
        st.sampled_from(["", "", "title: a\n", "ttl: 600\n"]),
    ),
    min_size=1,
    max_size=14,
)


def law(heavy_examples=20, **strategies):
    """Make a property test for each store. Those on a disk are heavy, and get fewer examples."""

    def decorate(check):
        @pytest.mark.hypothesis
        @pytest.mark.heavy_after_first
        @every_store
        def test(make, request):
            run = given(**strategies)(check)
            if request.node.get_closest_marker("heavy"):
                run = settings(max_examples=heavy_examples)(run)
            run(make)

        return test

    return decorate


@pytest.mark.heavy
@law(records=conflicting, data=st.data())
def test_any_order_and_repetition_of_records_ends_in_the_same_state(
    make: MakeStore, records: list[Record], data: st.DataObject
) -> None:
    """For each id, a tombstone stays, or else the oldest text. Order and repetition do not matter."""
    again = data.draw(st.permutations(records + data.draw(st.lists(st.sampled_from(records)))))
    kept = {r.id: winner(o for o in records if o.id == r.id) for r in records}
    for offered in (records, again):
        with closing(make(TTL_MS, LIMITS)) as store:
            for record in offered:
                store.add(record, T0)
            assert snapshot(store, T0) == sorted(kept.values(), key=lambda r: r.key)
            assert {r.id: store.get(r.id, T0) for r in records} == kept
            assert store.statistics().bytes == sum(r.size_bytes for r in kept.values())


@pytest.mark.heavy
@law(slices=st.lists(conflicting, max_size=3), first_stays=st.booleans(), data=st.data())
def test_add_many_gives_the_same_result_as_add_for_each(
    make: MakeStore, slices: list[list[Record]], first_stays: bool, data: st.DataObject
) -> None:
    """`add_many` gives the same answers, numbers and state as calling `add` for each record, even when the
    store is full.
    """
    limits = StoreLimits(data.draw(st.integers(1, 4)), data.draw(st.integers(70, 200)))
    reserve = 0  # in bytes; so few records get no reserve in number
    with closing(make(TTL_MS, limits)) as together, closing(make(TTL_MS, limits)) as alone:
        for number, some in enumerate(slices):
            later_ms = number * TTL_MS
            wall_ms = T0 + 2 + later_ms  # by now, most records of the slice before have expired
            records = [make_record(r.id, r.time_stamp + later_ms, r.raw, r.label) for r in some]
            answers = together.add_many(records, wall_ms, first_stays)
            for record, answer in zip(records, answers, strict=True):
                if isinstance(answer, StoreFull):
                    with pytest.raises(StoreFull) as refused:
                        alone.add(record, wall_ms, first_stays)
                    assert refused.value.args == answer.args
                else:
                    assert alone.add(record, wall_ms, first_stays) == answer
            assert together.arrivals(0, wall_ms, 99) == alone.arrivals(0, wall_ms, 99)
            assert (held := together.statistics()) == alone.statistics()
            assert held.records <= limits.records_max
            if any(may_use_reserve(record) for record in records):
                reserve = limits.bytes_max // RESERVE_PARTS
            assert held.bytes <= limits.bytes_max + reserve
            assert snapshot(together, wall_ms) == snapshot(alone, wall_ms)


@every_store
def test_add_many_stores_nothing_if_one_record_has_expired(make: MakeStore) -> None:
    """If one of the records has expired, `add_many` raises ValueError and stores none of them. So the caller
    knows what the store holds.
    """
    with closing(make(TTL_MS, LIMITS)) as store:
        with pytest.raises(ValueError, match="expired"):
            store.add_many([make_record("new"), make_record("over", T0 - TTL_MS)], T0)
        assert store.add_many([make_record("edge", T0 - TTL_MS + 1)], T0) == [Inserted(1)]
        assert store.add_many([], T0) == []


class Model:
    """The simplest possible store: a dict by id. The tests compare the real stores with it."""

    def __init__(self) -> None:
        self.held: dict[str, tuple[int, Record]] = {}
        self.dropped: list[Record] = []
        self.seq = 0

    def add(self, record: Record, wall_ms: int) -> Inserted | IdTaken:
        loser = None
        if record.id in self.held and self.lives(self.held[record.id][1], wall_ms):
            loser = self.held[record.id][1]
            if winner([loser, record]) == loser:
                return IdTaken(loser)
        elif record.id in self.held:
            self.dropped.append(self.held[record.id][1])
        self.seq += 1
        self.held[record.id] = (self.seq, record)
        return Inserted(self.seq, loser)

    def lives(self, record: Record, wall_ms: int) -> bool:
        return record.ends_at(TTL_MS) > wall_ms

    def expire(self, wall_ms: int, count_max: int) -> list[Record]:
        records = sorted((r for _, r in self.held.values()), key=lambda r: r.key)
        told: list[Record] = []
        while self.dropped and len(told) < count_max:
            if (record := self.dropped.pop(0)) not in records:
                told.append(record)
        over = [r for r in records if not self.lives(r, wall_ms)][: count_max - len(told)]
        for record in over:
            del self.held[record.id]
        return told + over

    def compare(self, store: Store, wall_ms: int) -> None:
        living = [(n, r) for n, r in sorted(self.held.values(), key=lambda e: e[0]) if self.lives(r, wall_ms)]
        by_key = sorted((r for _, r in living), key=lambda r: r.key)
        assert snapshot(store, wall_ms) == by_key
        assert store.arrivals(0, wall_ms, 1_000) == living
        assert store.arrivals(self.seq + 1, wall_ms, 1_000, backwards=True) == living[::-1]
        for record in by_key:
            assert store.get(record.id, wall_ms) == record
            assert store.by_digest(record.digest, wall_ms) == record
        numbers = store.statistics()
        every = [r for _, r in self.held.values()]
        assert (numbers.records, numbers.seq) == (len(every), self.seq)
        assert numbers.bytes == sum(r.size_bytes for r in every)
        assert numbers.next_end_ms == min((r.ends_at(TTL_MS) for r in every), default=None)


skew_ms = st.integers(-10 * MINUTE_MS, 10 * MINUTE_MS)
step_ms = st.one_of(skew_ms, st.sampled_from([-TTL_MS, -1, 0, 1, TTL_MS // 2, TTL_MS, 3 * TTL_MS]))
actions = st.lists(
    st.one_of(
        st.tuples(st.just("add"), skew_ms, st.sampled_from("abcdef")),
        st.tuples(
            st.just("add short"), st.integers(-9 * MINUTE_MS, 10 * MINUTE_MS), st.sampled_from("abcdef")
        ),
        st.tuples(st.just("retract"), skew_ms, st.sampled_from("abcdef")),
        st.tuples(st.just("wait"), step_ms, st.none()),
        st.tuples(st.just("expire"), st.integers(0, 4), st.none()),
    ),
    max_size=40,
)


@pytest.mark.heavy
@law(heavy_examples=60, script=actions)
def test_a_store_answers_like_a_dict_under_any_clock(
    make: MakeStore, script: list[tuple[str, int, str | None]]
) -> None:
    """A real store gives the same answers as a dict, with wrong time stamps and clocks that jump forwards and
    back. In the end every record expires.
    """
    model, wall_ms = Model(), T0
    with closing(make(TTL_MS, LIMITS)) as store:
        for verb, number, id in script:
            if verb == "wait":
                wall_ms = max(wall_ms + number, 0)
            elif verb == "expire":
                assert store.expire(wall_ms, number) == model.expire(wall_ms, number)
            elif id is not None:
                raw, label = f"at {number}" * (verb != "retract"), "ttl: 600\n" * (verb == "add short")
                record = make_record(id, max(wall_ms + number, 0), raw, label)
                assert store.add(record, wall_ms) == model.add(record, wall_ms)
            model.compare(store, wall_ms)
        end_ms = max((r.time_stamp for _, r in model.held.values()), default=0) + TTL_MS
        while swept := store.expire(end_ms, 2):
            assert swept == model.expire(end_ms, 2)
        assert (store.statistics().records, store.statistics().bytes) == (0, 0)
        assert len(store.window(b"", b"\xff" * 40)) == 0


@pytest.mark.heavy
@law(
    script=st.lists(st.tuples(st.integers(0, 9), st.sampled_from("abcdefgh"), st.integers(0, 3)), max_size=60)
)
def test_a_reader_of_arrivals_resumes_without_loss_or_doubles(
    make: MakeStore, script: list[tuple[int, str, int]]
) -> None:
    """A reader that reads a few records now and then gets each one once, and misses none that is alive. The
    same is true for a reader that reads backwards."""
    seen: list[tuple[int, Record]] = []
    stored: list[int] = []
    ttl_ms = 20
    with closing(make(ttl_ms, LIMITS)) as store:
        for now, (age, id, count) in enumerate(script, T0):
            answer = store.add(make_record(id, now - age), now)
            if isinstance(answer, Inserted):
                stored.append(answer.seq)
            store.expire(now, 1)
            seen += store.arrivals(seen[-1][0] if seen else 0, now, count)
        now = T0 + len(script)
        # enough rounds to read everything, and a limit in case the store never says "no more"
        for _ in script:
            seen += store.arrivals(seen[-1][0] if seen else 0, now, 2)
        numbers = [n for n, _ in seen]
        assert numbers == sorted(set(numbers))
        assert stored == list(range(1, len(stored) + 1))
        held = store.arrivals(0, now, 1_000)
        assert set(held) <= set(seen)
        back = list[tuple[int, Record]]()
        for _ in script:
            back += store.arrivals(back[-1][0] if back else len(stored) + 1, now, 2, backwards=True)
        assert back == held[::-1]
