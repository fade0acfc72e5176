"""A store above its memory reads records back from the journal, also from one that is slow or failing."""

import itertools
import random
import sqlite3
import tracemalloc
from contextlib import closing

import pytest

from storage import (
    HolderUnreadable,
    Inserted,
    MemoryStore,
    StoreFull,
    StoreLimits,
    StoreReader,
    StoreUnreadable,
)
from storage.index import Index
from storage.journal.file import create_journal
from tests.contracts.stores import EvictingStore
from tests.storage.journals import (
    T0,
    TTL_MS,
    add,
    copy_as_after_a_crash,
    damage,
    evict,
    held,
    make_record,
    open_journal,
    overwrite,
    rows,
    wait_for,
    wait_idle,
)
from tests.storage.reads import Reads
from validator.manifest import FILE_TYPE

NO_MEMORY = StoreLimits(memory_bytes=0)
RECORDS = [make_record(n, f"text {n:03} " + "x" * 500, f"t{n % 2}/{n}") for n in range(100)]
LABELS = [
    "",
    "",
    "",
    "ttl: 600\n",
    "series: s\n",
    "series: s\nttl: 60\n",
    "tags: recovered\n",
    f"type: {FILE_TYPE}\n",
]


@pytest.fixture
def store(tmp_path):
    create_journal(tmp_path / "journal.sqlite", RECORDS)
    with closing(open_journal(tmp_path, limits=NO_MEMORY)) as store:
        yield store


def in_slices(store, now, backwards, floor_ms, **conditions):
    seq, found = 10**9 if backwards else 0, []
    read = StoreReader(store).candidates
    while piece := read(seq, now, 7, backwards=backwards, floor_ms=floor_ms, bytes_max=150, **conditions):
        found += piece
        seq = piece[-1][0]
    return [(seq, record) for seq, record in found if record.time_stamp >= floor_ms]


@pytest.mark.heavy
@pytest.mark.parametrize("seed", range(4))
def test_it_answers_like_the_store_in_memory(seed, monkeypatch):
    monkeypatch.setattr("storage.memory.stubs.SEGMENT_STUBS_MAX", 4)
    monkeypatch.setattr("storage.memory.tables.Index", lambda: Index(4, 2))
    if seed == 0:  # Many ids and digests then have the same hash.
        monkeypatch.setattr("storage.memory.stubs._TAG_MASK", 1)
    rng, now = random.Random(seed), T0
    limits = StoreLimits(records_max=40 if seed % 2 == 0 else 1_000)
    ids = [f"{topic}{n}" for topic in ("a/", "b/", "c", ".later/") for n in range(20)]

    def any_record():
        raw = rng.choice(["x", "y", "é🦔", "z" * 300] * 2 + [""])
        stamp = now + rng.randrange(-5_000, 1_000)
        return make_record(0, raw, rng.choice(ids), stamp, rng.choice(LABELS) if raw else "")

    def step(store, batch, rng):
        answers = store.add_many(batch, now, rng.random() < 0.3)
        window, seqs = store.window(b"", b"\xff"), range(store.statistics().seq + 2)[-30:]
        keys = window.keys(0, len(window))
        assert store.are_live(seqs, now) == list(map(bool, store.by_seqs(seqs, now, None)))
        conditions = rng.choice([{}, {"prefixes": ("a/",)}, {"kinds": ("series", "tombstone", "file")}])
        return (
            [str(answer) if isinstance(answer, StoreFull) else answer for answer in answers],
            (keys, window.sum_ids(0, len(window))),
            store.expire(now, rng.randrange(6)),
            store.statistics(),
            store.page(rng.choice([b"", *keys]), now, rng.randrange(50)),
            [store.get(id, now) for id in rng.sample(ids, 5)],
            store.by_digests([key[8:] for key in keys], now, None),
            (store.by_seqs(seqs, now, None), list(map(store.key_of, seqs))),
            in_slices(store, now, rng.random() < 0.5, rng.choice([0, now - 100_000]), **conditions),
        )

    model = MemoryStore(TTL_MS, limits)
    with closing(EvictingStore(TTL_MS, limits)) as store:
        for n in range(120):
            now += rng.choice([20_000] * 20 + [-100_000, TTL_MS // 2])
            batch = [any_record() for _ in range(rng.randrange(5))]
            assert step(store, batch, random.Random(n)) == step(model, batch, random.Random(n))
        assert store._tables.evicted_seq > 50
        assert store.take_lost() == []


@pytest.mark.parametrize("backwards", [False, True])
@pytest.mark.parametrize(
    "prefixes", [("alerts",), ("order-17",), ("r",), ("é",), ("order-2", "order-29", "home/"), ("", "x")]
)
def test_a_prefix_without_a_slash_reads_only_its_own_rows(tmp_path, monkeypatch, prefixes, backwards):
    monkeypatch.setattr("storage.memory.tables.SEGMENT_STUBS_MAX", 30)
    monkeypatch.setattr("storage.memory.stubs.SEGMENT_STUBS_MAX", 30)
    ids = ["alerts", "alert", "alerts/1", "éééééé", "home/1", "r", *(f"order-{n}" for n in range(200))]
    random.Random(1).shuffle(ids)
    records = [make_record(n, id=id) for n, id in enumerate([*ids, "alerts-of-today", "last"])]
    brief = [make_record(n, id=f"brief-{n}", label="ttl: 10\n") for n in range(len(records))]
    with closing(open_journal(tmp_path, limits=NO_MEMORY)) as store:
        add(store, *itertools.chain(*zip(records, brief, strict=True)))
        evict(store)
        now = T0 + 20_000
        assert store.expire(now, 1_000) == brief
        wanted = [record for record in records if record.id.startswith(prefixes)]
        found = in_slices(store, now, backwards, 0, prefixes=prefixes)
        assert [record for _, record in found] == (wanted[::-1] if backwards else wanted)


def test_a_long_search_for_a_prefix_comes_in_slices(tmp_path, monkeypatch):
    monkeypatch.setattr("storage.memory.tables.SEGMENT_STUBS_MAX", 5)
    monkeypatch.setattr("storage.memory.stubs.SEGMENT_STUBS_MAX", 5)
    monkeypatch.setattr("storage.memory.packed_search.SEARCHES_MAX", 4)
    create_journal(tmp_path / "journal.sqlite", RECORDS)
    with closing(open_journal(tmp_path, limits=NO_MEMORY)) as store:
        found = in_slices(store, T0, False, 0, prefixes=("none",))
    assert [seq for seq, _ in found] == [21, 41, 61, 81]


def test_a_start_keeps_the_newest_records_and_the_alarms_in_memory(tmp_path, monkeypatch):
    for module in ("restore", "store"):
        monkeypatch.setattr(f"storage.journal.{module}.READ_ROWS", 10)
    alarm = make_record(-1, id="t0/alarm", label="tags: node-down\n")
    loser = make_record(50, id=RECORDS[3].id)
    create_journal(tmp_path / "journal.sqlite", [alarm, loser, *RECORDS])
    with closing(open_journal(tmp_path, limits=StoreLimits(memory_bytes=4_000))) as store:
        assert held(store) == [alarm, *RECORDS]
        assert [store.get(record.id, T0) for record in RECORDS] == RECORDS
        (reads := Reads(store)).fail()
        in_memory = StoreReader(store).candidates(0, T0, 100, disk_prefixes=())
        assert [record for _, record in in_memory] == [alarm, *RECORDS[-3:]]
        reads.mend()
        assert store.add(make_record(200, "", RECORDS[0].id), T0).loser == RECORDS[0]


@pytest.mark.parametrize(("inserted", "evicted"), [(1, 4), (2, 4), (3, 8), (4, 8)])
def test_an_insertion_evicts_twice_its_records_in_whole_segments(tmp_path, monkeypatch, inserted, evicted):
    """That works off a backlog of saved records without a long stall."""
    monkeypatch.setattr("storage.memory.tables.SEGMENT_STUBS_MAX", 4)
    with closing(open_journal(tmp_path)) as store:
        add(store, *RECORDS[:20])
        store._recent_bytes_max = 0
        store.add_many(RECORDS[20 : 20 + inserted], T0)
        assert store._tables.evicted_seq == evicted


def test_below_its_memory_a_store_never_reads_the_disk(tmp_path):
    create_journal(tmp_path / "journal.sqlite", RECORDS)
    with closing(open_journal(tmp_path)) as store:
        Reads(store).fail()
        assert held(store) == RECORDS == store.expire(T0 + 2 * TTL_MS, 1_000)


def test_a_slice_ends_at_its_bytes_or_its_time_but_the_protocol_reads_all(store, monkeypatch):
    reader = StoreReader(store)
    monkeypatch.setattr("storage.journal.rows.perf_counter", lambda: 0.0)
    assert reader.page(b"", T0, 100, bytes_max=1_500) == RECORDS[:3]
    monkeypatch.setattr("storage.journal.rows.perf_counter", itertools.count(step=0.01).__next__)
    assert reader.page(b"", T0, 100) == RECORDS[:1]
    assert reader.candidates(101, T0, 100, backwards=True) == [(100, RECORDS[-1])]
    assert reader.by_seqs([999, 2, 3], T0) == [None, RECORDS[1]]
    assert held(store) == RECORDS
    assert reader.expire(T0 + 2 * TTL_MS, 100) == RECORDS[:1]
    assert store.expire(T0 + 2 * TTL_MS, 100) == RECORDS[1:]


def test_a_repair_leaves_no_stray_copy_that_a_retraction_would_miss(tmp_path, monkeypatch):
    """Debian builds SQLite with `secure_delete` on, which would hide the fault. SQLite's default is off."""
    connect = sqlite3.connect

    def connect_with_default(*args, **kwargs):
        connection = connect(*args, **kwargs)
        connection.execute("PRAGMA secure_delete = OFF").fetchall()
        return connection

    monkeypatch.setattr(sqlite3, "connect", connect_with_default)
    path = tmp_path / "journal.sqlite"
    create_journal(path, RECORDS)
    damage(path)
    with closing(open_journal(tmp_path)) as store:
        assert store.report.damage
    assert path.read_bytes().count(b"text 007") == 1
    with closing(open_journal(tmp_path)) as store:
        add(store, make_record(200, "", RECORDS[7].id))
    assert b"text 007" not in path.read_bytes()


@pytest.mark.heavy
def test_a_retracted_text_leaves_the_cache_and_the_disk_after_an_unfinished_read(tmp_path, monkeypatch):
    monkeypatch.setattr("storage.journal.rows.SLICE_S", -1)
    create_journal(tmp_path / "journal.sqlite", RECORDS)
    with closing(open_journal(tmp_path, limits=StoreLimits(memory_bytes=32_000))) as store:
        assert store.get("t1/7", T0) is store.get("t1/7", T0)
        assert len(StoreReader(store).page(b"", T0, 100)) == 1
        add(store, make_record(200, "", "t1/7"))
        assert not store.rows._cache
        wait_for(lambda: not any(b"text 007" in path.read_bytes() for path in tmp_path.glob("journal*")))


@pytest.mark.heavy
def test_a_log_that_grew_during_a_read_is_emptied(store, tmp_path, monkeypatch):
    monkeypatch.setattr("storage.journal.file.LOG_BYTES_MAX", 100_000)
    wait_for(lambda: not store.writer._log_dirty)
    with store.rows._file_lock, closing(store._reading.records(b"")) as unfinished:
        next(unfinished)
        store.add(make_record(200, "x" * 200_000), T0)
        evict(store)
    wait_for(lambda: not store.writer._file.is_log_long())


def test_a_damaged_row_is_dropped_and_can_be_stored_again(store, tmp_path):
    overwrite(tmp_path, b"text 007", b"TEXT 007")
    assert store.page(b"", T0, 10) == RECORDS[:7] + RECORDS[8:11]
    assert not store.has(RECORDS[7].digest)
    assert store.damaged(T0) == [RECORDS[7].digest]
    assert [(stub.seq, stub.key) for stub in store.take_lost()] == [(8, RECORDS[7].key)]
    add(store, RECORDS[7])
    evict(store)
    assert (held(store), store.damaged(T0)) == (RECORDS, [])


def test_a_slice_of_only_damaged_rows_is_not_the_end(store, tmp_path):
    overwrite(tmp_path, b"text 000", b"TEXT 000")
    overwrite(tmp_path, b"text 080", b"TEXT 080")
    assert StoreReader(store).page(b"", T0, 1) == [RECORDS[1]]
    assert StoreReader(store).candidates(80, T0, 1) == [(82, RECORDS[81])]


@pytest.mark.parametrize("first_bytes", [b"\0\0\0", b"\xff"])
def test_a_damaged_key_costs_no_other_record(store, tmp_path, first_bytes):
    """Each search begins at the middle key of the root page, so that key can hide half of the rows."""
    root_page = (tmp_path / "journal.sqlite").read_bytes()[2 * 8192 : 3 * 8192]
    in_root = [record for record in RECORDS if record.key in root_page]
    victim = in_root[(len(in_root) - 1) // 2]
    overwrite(tmp_path, victim.key, first_bytes)
    copy_as_after_a_crash(tmp_path, tmp_path / "copy")
    with closing(open_journal(tmp_path / "copy")) as restarted:
        assert held(restarted) == [record for record in RECORDS if record != victim]
        assert restarted.report.damage
    with pytest.raises(StoreUnreadable, match="a saved record cannot be found"):
        held(store)
    for record in RECORDS:
        store.rows.keep_copy(record)
    assert held(store) == RECORDS


def test_a_damaged_column_name_does_not_stop_expiry(store, tmp_path):
    overwrite(tmp_path, b"raw BLOB", b"r\xe1w BLOB")
    with pytest.raises(StoreUnreadable):
        held(store)
    store.expire(T0 + 2 * TTL_MS, 1_000)
    assert store.statistics().records == 0


def test_a_row_that_stays_unreadable_does_not_keep_others_from_being_retried(store, tmp_path, monkeypatch):
    monkeypatch.setattr("storage.journal.rows.SLICE_S", 60)
    overwrite(tmp_path, RECORDS[7].digest, b"\xff" * 32)
    with pytest.raises(StoreUnreadable):
        store.arrivals(0, T0, 100)
    store.rows.retry()
    assert store.rows.wanted() == [RECORDS[7].digest]


def test_rows_with_their_own_ttl_do_not_shorten_a_slice(tmp_path, monkeypatch):
    monkeypatch.setattr("storage.journal.rows.SLICE_S", 60)
    records = [make_record(n, label="ttl: 600\n" if n % 2 else "") for n in range(20)]
    create_journal(tmp_path / "journal.sqlite", records)
    with closing(open_journal(tmp_path, limits=NO_MEMORY)) as store:
        assert StoreReader(store).page(records[-1].key, T0, 100) == records[::2]


def test_an_unreadable_disk_gives_errors_and_loses_nothing(store, monkeypatch):
    alarm = make_record(200, id="t0/alarm", label="tags: node-down\n")
    (reads := Reads(store)).fail()
    for read in (lambda: held(store), lambda: store.get("t1/7", T0), lambda: store.arrivals(0, T0, 5)):
        with pytest.raises(StoreUnreadable, match="cannot be read: disk I/O error"):
            read()
    assert list(map(type, store.add_many([RECORDS[7], alarm], T0))) == [HolderUnreadable, Inserted]
    evict(store)
    assert StoreReader(store).candidates(0, T0, 5, disk_prefixes=()) == [(101, alarm)]
    assert store.rows.trouble
    reads.mend()
    assert held(store) == [*RECORDS, alarm]
    monkeypatch.setattr("storage.journal.rows.SLICE_S", 60)
    store.rows.retry()
    assert not store.rows.trouble


def test_a_tombstone_replaces_an_unreadable_text(tmp_path):
    tombstone = make_record(200, "", "t1/7")
    create_journal(tmp_path / "journal.sqlite", RECORDS)
    with closing(open_journal(tmp_path, limits=NO_MEMORY)) as store:
        (reads := Reads(store)).fail()
        add(store, tombstone)
        reads.mend()
        assert held(store) == [*RECORDS[:7], *RECORDS[8:], tombstone]
    assert not any(b"text 007" in path.read_bytes() for path in tmp_path.glob("journal*"))


def test_unreadable_records_expire_and_leave_the_disk(tmp_path, monkeypatch):
    monkeypatch.setattr("storage.journal.grace.CLEAN_AFTER_S", 0)
    with closing(open_journal(tmp_path, limits=NO_MEMORY)) as store:
        add(store, make_record(1, id="a/1", label="series: s\nttl: 10\n"), make_record(2))
        evict(store)
        Reads(store).fail()
        assert store.expire(T0 + 20_000, 10) == []
        assert [stub.seq for stub in store.take_lost()] == [1]
        assert (store.statistics().records, store.statistics().extended) == (1, 0)
        wait_idle(store)
    assert rows(tmp_path) == [make_record(2).key]


@pytest.mark.heavy
@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_start_and_a_repair_hold_only_a_few_records_at_a_time(tmp_path, monkeypatch, is_damaged):
    """The newest record arrived first, so all others are held back for the order of arrival."""
    records = [make_record(n, "x" * 20_000, f"t/{n}") for n in reversed(range(300))]
    with closing(open_journal(tmp_path)) as store:
        add(store, *records)
    if is_damaged:
        damage(tmp_path / "journal.sqlite")
    monkeypatch.setattr("storage.journal.file.TRANSACTION_CHARS_MAX", 100_000)
    monkeypatch.setattr("storage.journal.places.HELD_BYTES_MAX", 250_000)
    tracemalloc.start()
    try:
        store = open_journal(tmp_path, limits=NO_MEMORY)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    with closing(store):
        assert [r for _, r in store.arrivals(0, T0, 300)] == (records[::-1] if is_damaged else records)
    assert peak < 2_000_000


def test_a_slice_unpacks_few_more_stubs_than_the_last_one_had_time_for(store, monkeypatch):
    unpacked, load = [], store.rows.load
    monkeypatch.setattr(
        store.rows, "load", lambda stubs, *rest: unpacked.append(len(stubs)) or load(stubs, *rest)
    )
    reader = StoreReader(store)
    monkeypatch.setattr("storage.journal.rows.SLICE_S", -1)
    for seq in range(3):
        assert reader.candidates(seq, T0, 100) == [(seq + 1, RECORDS[seq])]
    assert unpacked == [100, 9, 9]
    monkeypatch.setattr("storage.journal.rows.SLICE_S", 60)
    assert [len(reader.candidates(0, T0, 100)) for _ in range(15)][-1] == 100
