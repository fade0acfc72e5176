"""The room for alarms is bounded, and takes nothing from the reserve."""

from random import Random

import pytest

from storage import Inserted, MemoryStore, StoreLimits
from storage.memory.alarm_room import PART_BYTES_MIN, RESTORED, AlarmRoom
from validator import Record
from validator.series import PLAN_PREFIX

NOW = 1_800_000_000_000
TTL_MS = 60_000


@pytest.fixture
def store(monkeypatch):
    monkeypatch.setattr("storage.memory.alarm_room.PART_RECORDS_MIN", 5)
    made = MemoryStore(TTL_MS, StoreLimits(32))
    assert stored(made.add_many(records("text"), NOW)) == 32
    return made


def records(topic, raw="x", label="", count=40):
    return [Record.of(f"{topic}/{n}", raw, "", NOW, label, TTL_MS) for n in range(count)]


def stored(answers):
    return sum(isinstance(answer, Inserted) for answer in answers)


def add_alarms(store, topic, part, raw="x"):
    return stored(store.add_with_alarms(records(topic, raw, "tags: node-down\n"), NOW, lambda _: part))


@pytest.mark.heavy
def test_each_part_has_its_own_bounds_and_tombstones_keep_their_reserve(store):
    assert [add_alarms(store, str(part), part) for part in ("a", "b", None)] == [5, 5, 0]
    assert add_alarms(store, "large", "c", "x" * 3_000_000) == 2
    assert stored(store.add_many(records("unknown", ""), NOW)) == 2


def test_only_expiry_makes_room(store):
    add_alarms(store, "first", "a")
    assert stored(store.add_many(records("first", "", count=5), NOW)) == 5
    assert add_alarms(store, "second", "a") == 0
    store.expire(NOW + TTL_MS, 100)
    assert (store.alarm_room.records, store.alarm_room.bytes) == (0, 0)


@pytest.mark.parametrize("seed", range(20))
def test_a_full_store_is_restored_whole_in_any_order(store, seed):
    add_alarms(store, "alarms", "a")
    store.add_many(records("unknown", ""), NOW)
    saved = store.page(b"", NOW, 100)
    Random(seed).shuffle(saved)
    restored = MemoryStore(TTL_MS, StoreLimits(32))
    with restored.restoring():
        assert stored(restored.add_many(saved, NOW)) == 39
    assert add_alarms(restored, "later", "a") == 5


def test_copies_of_plans_in_the_reserve_displace_no_text_at_a_restart(store):
    copies = records(f"{PLAN_PREFIX}job~", count=2)
    restored = MemoryStore(TTL_MS, StoreLimits(32))
    with restored.restoring():
        assert stored(restored.add_many(copies + store.page(b"", NOW, 100), NOW)) == 34


def test_a_store_that_is_full_of_bytes_keeps_its_reserve_and_is_restored_whole():
    limits = StoreLimits(bytes_max=1600)
    store = MemoryStore(TTL_MS, limits)
    texts = records("t", "x" * 197, count=10)  # 200 bytes each
    tombstones = records("u" * 48, "", count=10)  # 50 bytes each
    assert stored(store.add_many(texts, NOW)) == 8
    alarms = records("alarm", label="tags: node-down\n", count=1)
    assert stored(store.add_with_alarms(alarms, NOW, lambda _: "a")) == 1
    assert stored(store.add_many(tombstones, NOW)) == 2

    restored = MemoryStore(TTL_MS, limits)
    with restored.restoring():
        assert stored(restored.add_many([*alarms, *tombstones[:2], *texts[:8]], NOW)) == 11


@pytest.mark.parametrize(("part", "parts"), [("a", 1), (RESTORED, 4)])
@pytest.mark.parametrize("held", [0, 3])
def test_a_part_takes_bytes_up_to_its_limit(part, parts, held):
    room = AlarmRoom(StoreLimits(32, PART_BYTES_MIN))
    assert all(room.take(record, part) for record in records("held", count=held))
    left = parts * PART_BYTES_MIN - room.bytes
    assert [room.fits(part, size) for size in (1, left, left + 1)] == [True, True, False]
    assert room.fits("other", PART_BYTES_MIN)
