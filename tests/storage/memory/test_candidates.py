"""The store's indexes by topic, kind and time never skip a record that was asked for."""

import random
import tracemalloc

import pytest

from storage import MemoryStore
from storage.memory import by_topic
from storage.memory.arrivals import ArrivalLog
from validator import Record
from validator.manifest import FILE_TYPE
from validator.series import name_in, value_id

T0 = 1_800_000_000_000
TTL_MS = 100_000
PREFIXES = ["a/", "a/b", "a/b/", "a/b/1", "a/b/c/", "a/c/", "a//", "a/1", "ab/", "c/", "/", "a", "none/"]


def read(store, now, backwards, **conditions):
    seq, found = 10**9 if backwards else 0, []
    while piece := store.candidates(seq, now, 7, backwards=backwards, **conditions):
        found += piece
        seq = piece[-1][0]
    return found[::-1] if backwards else found


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("seed", range(6))
def test_candidates_include_every_match_once_and_in_order(seed, monkeypatch):
    monkeypatch.setattr(by_topic, "BUCKETS", 2)
    monkeypatch.setattr(by_topic, "SEGMENT_NUMBERS_MAX", 20 if seed % 2 else 3)
    rng, store, now = random.Random(seed), MemoryStore(TTL_MS), T0
    store._tables._log = ArrivalLog(4)
    for _ in range(400):
        now += rng.choice([300] * 100 + [TTL_MS])
        id = rng.choice(["a/", "a/b/", "a/b/c/", "a/c/", "a//", "ab/", "c/", "/", "a"]) + str(
            rng.randrange(20)
        )
        raw, label = rng.choice(
            [("x", "")] * 3 + [("", ""), ("x", "ttl: 10\n"), ("x", f"type: {FILE_TYPE}\n")]
        )
        store.add(Record.of(id, raw, "", now + rng.randrange(-5_000, 1_000), label, TTL_MS), now)
        store.expire(now, rng.randrange(3))
        prefixes = tuple(rng.sample(PREFIXES, rng.randrange(4)))
        kinds = rng.choice([(), (), (), ("file",), ("file", "tombstone")])
        floor_ms = rng.choice([0, now - rng.randrange(20_000)])
        wanted = [
            (seq, r)
            for seq, r in store.arrivals(0, now, 1_000)
            if r.id.startswith(prefixes or "") and r.time_stamp >= floor_ms
            if not kinds or FILE_TYPE in r.label or (r.is_tombstone and "tombstone" in kinds)
        ]
        found = read(store, now, rng.random() < 0.5, prefixes=prefixes, kinds=kinds, floor_ms=floor_ms)
        assert [entry for entry in found if entry in wanted] == wanted


def test_a_small_topic_in_the_bucket_of_a_huge_one_reads_only_its_own(monkeypatch):
    monkeypatch.setattr(by_topic, "BUCKETS", 1)
    small = next(p for n in range(99) if by_topic._place(p := f"t{n}/") != by_topic._place("huge/"))
    store = MemoryStore(TTL_MS)
    store.add_many([Record.of(f"{'huge/' if n % 1000 else small}{n}", "x", "", T0) for n in range(3000)], T0)
    assert [seq for seq, _ in store.candidates(0, T0, 100, prefixes=(small,))] == [1, 1001, 2001]


def test_a_small_subtopic_does_not_read_the_rest_of_its_topic():
    store, prefixes = MemoryStore(TTL_MS), [f"app/{n}/" for n in range(1000)]
    store.add_many([Record.of(f"{prefix}dark", "x", "", T0) for prefix in prefixes], T0)
    # Hashes differ from run to run. Their collisions add about 60 candidates, or 3,900 with only 8 bits.
    assert 1000 <= sum(len(store.candidates(0, T0, 20, prefixes=(prefix,))) for prefix in prefixes) < 1300


@pytest.mark.parametrize(
    ("id", "series"),
    [("app/7f", "flags/dark"), value_id(f"app/{'y' * 240}/dark", "x" * 32)],
    ids=["slash", "long"],
)
def test_a_value_is_a_candidate_for_a_subtopic_that_only_its_name_has(id, series):
    store, prefix = MemoryStore(TTL_MS), name_in(id, series).removesuffix("dark")
    assert not id.startswith(prefix)
    store.add(Record.of(id, "x", "", T0, f"series: {series}\n", TTL_MS), T0)
    store.add(Record.of("later", "x", "", T0), T0)  # The newest record is read without the index.
    assert [record.id for _, record in store.candidates(0, T0, 9, prefixes=(prefix,))] == [id]


def test_one_recent_record_before_many_old_ones_does_not_make_them_candidates():
    store = MemoryStore(TTL_MS)
    store.add_many([Record.of(str(n), "x", "", T0 - 9_000 * bool(n)) for n in range(3000)], T0)
    assert len(store.candidates(0, T0, 3000, floor_ms=T0)) <= 340


@pytest.mark.heavy
@pytest.mark.parametrize("topics", [1, 1_000, 100_000])
def test_the_index_takes_at_most_20_bytes_for_a_record(topics):
    tracemalloc.start()
    try:
        index = by_topic.TopicIndex()
        for n in range(100_000):
            index.extend({n: Record(f"{n % topics}/x", "x", "", b"")})
        used, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert used / 100_000 < 20
