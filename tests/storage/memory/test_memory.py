"""Test the memory store: how much memory a record needs, and the log of arrivals.

tests/contracts has the tests that every store must pass.
"""

import gc
import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from storage import Inserted, MemoryStore, StoreLimits, open_store
from storage.memory.arrivals import ArrivalLog
from validator import Record, sign

T0 = 1_800_000_000_000
TTL_MS = 24 * 3600 * 1000


def make_record(n: int, raw: str = "hello") -> Record:
    return Record.of(f"{n:032x}", raw, sign(raw), T0 + n)


@pytest.mark.heavy
@given(
    segment=st.integers(1, 5),
    count=st.integers(0, 30),
    steps=st.lists(st.one_of(st.none(), st.floats(0, 1, exclude_max=True)), min_size=10, max_size=60),
)
def test_the_log_answers_like_a_dict_and_stays_half_full(
    segment: int, count: int, steps: list[float | None]
) -> None:
    """The log gives the same answers as a dict. Its segments are at least half full on average."""
    log, model, seq = ArrivalLog(segment), dict[int, Record](), 0
    for step in [None] * count + steps:
        if step is None:
            seq += 2
            model[seq] = make_record(seq)
            log.extend({seq: model[seq]})
        elif model:
            gone = list(model)[int(step * len(model))]
            log.remove(gone)
            del model[gone]
        assert len(log._segments) <= 2 * len(model) / (segment + 1) + 1
    for number, record in model.items():
        assert log.get(number) is record
    for after in range(-1, seq + 2):
        assert list(log.after(after)) == [(n, r) for n, r in model.items() if n > after]


@pytest.mark.parametrize("number", [0, 4, 6, 99])
def test_a_number_the_log_does_not_hold_is_not_found(number: int) -> None:
    """The number may be too small, too large, never used or already removed."""
    log = ArrivalLog(segment_records_max=2)
    for seq in (3, 5, 6, 8):
        log.extend({seq: make_record(seq)})
    log.remove(6)
    assert log.get(number) is None
    with pytest.raises(KeyError):
        log.remove(number)


@pytest.mark.heavy
def test_a_record_costs_at_most_630_bytes_of_allocations() -> None:
    """The id has 32 bytes and the text 100. The limit includes the store's tables, but not what the allocator
    adds.
    """
    count = 40_000
    tracemalloc.start()
    try:
        store = MemoryStore(TTL_MS)
        for n in range(count):
            store.add(make_record(n, f"{n:0100}"), T0)
        used, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert store.statistics().records == count
    assert used / count < 630


@pytest.mark.heavy
def test_memory_stays_the_same_while_records_are_replaced() -> None:
    """While old records expire and as many new ones arrive, memory grows by at most 70 bytes per record."""
    count, ttl_ms = 10_000, 10_000
    tracemalloc.start()
    try:
        store = MemoryStore(ttl_ms)
        for n in range(count):
            store.add(make_record(n), T0 + n)
        filled, _ = tracemalloc.get_traced_memory()
        for n in range(count, 2 * count):
            store.expire(T0 + n, 10)
            store.add(make_record(n), T0 + n)
        used, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert store.statistics().records == count
    assert used - filled < 70 * count


@pytest.mark.heavy
def test_the_garbage_collector_does_not_visit_every_record() -> None:
    """Otherwise the pauses of the garbage collector would grow with the number of records."""
    store = MemoryStore(TTL_MS)
    gc.collect()
    before = len(gc.get_objects())
    for n in range(10_000):
        store.add(make_record(n), T0)
    gc.collect()
    assert len(gc.get_objects()) - before < 1_000


@pytest.mark.heavy
def test_removed_records_leave_nothing_behind() -> None:
    store = MemoryStore(ttl_ms=100)
    n = 0

    def churn(count: int) -> int:
        nonlocal n
        for _ in range(count):
            n += 1
            store.add(make_record(n), T0 + n)
            store.expire(T0 + n, 10)
        return tracemalloc.get_traced_memory()[0]

    tracemalloc.start()
    try:
        first = churn(5_000)
        last = churn(20_000)
    finally:
        tracemalloc.stop()
    assert store.statistics().records == 100
    assert last < first + 50_000


@pytest.mark.parametrize("ttl_ms", [0, -1])
def test_a_store_without_a_lifetime_is_refused(ttl_ms: int) -> None:
    with pytest.raises(ValueError, match="ttl_ms"):
        open_store(ttl_ms)


def test_the_smallest_lifetime_and_limits_work() -> None:
    record = make_record(1)
    store = open_store(1, StoreLimits(records_max=1, bytes_max=record.size_bytes))
    assert store.add(record, record.time_stamp) == Inserted(1)
    assert store.get(record.id, record.time_stamp) is record
    assert store.get(record.id, record.time_stamp + 1) is None


@pytest.mark.parametrize(("records_max", "bytes_max"), [(0, 1), (1, 0), (-1, -1)])
def test_limits_that_allow_nothing_are_refused(records_max: int, bytes_max: int) -> None:
    with pytest.raises(ValueError, match="at least 1"):
        StoreLimits(records_max, bytes_max)
