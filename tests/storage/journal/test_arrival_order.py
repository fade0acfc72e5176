"""A restart keeps the order in which records arrived."""

import sqlite3
import subprocess
import sys
from contextlib import closing
from random import Random

import pytest

from storage import StoreLimits, open_store
from storage.journal import places, restore
from storage.memory.tables import Tables
from tests.releases.wheels import unpack
from tests.storage.journals import FEW_RECORDS_BYTES, T0, TTL_MS, add, clean, make_record, open_journal
from validator import Record

pytestmark = pytest.mark.usefixtures("any_memory")

OLD_RELEASE = """
import sys
from pathlib import Path
from dayfly.storage import open_store
from dayfly.validator import Record, sign
ttl_ms, now_ms = map(int, sys.argv[2:])
store = open_store(ttl_ms, None, Path(sys.argv[1]), now_ms)
print(store.report.restored, repr(store.report.damage))
store.add(Record.of("t/old", "x", sign("x"), now_ms + 100, "", ttl_ms), now_ms)
store.close()
"""


def message(number, after_ms):
    return make_record(number, id=f"t/{number}", time_stamp=T0 + after_ms)


def arrived(store):
    return [record.id for _, record in store.arrivals(0, T0, 10_000)]


def test_late_records_and_those_of_one_millisecond_keep_their_places(tmp_path, monkeypatch):
    monkeypatch.setattr(restore, "READ_ROWS", 7)
    rng, ids = Random(1), []
    for start in (0, 50, 100, 150):
        with closing(open_journal(tmp_path)) as store:
            assert arrived(store) == ids
            records = [message(n, n // 3 - rng.choice((0, 0, 1, 9_000))) for n in range(start, start + 50)]
            add(store, *records)
            ids += [record.id for record in records]


@pytest.mark.parametrize("restarts", [False, True])
def test_a_late_record_keeps_its_place_behind_those_of_earlier_commits(tmp_path, restarts):
    """A client that resumes after the first message would otherwise miss the others."""
    records = [message(n, after_ms) for n, after_ms in enumerate((50, 40, 30, 20, 60, 10))]
    for run in [[record] for record in records] if restarts else [records]:
        with closing(open_journal(tmp_path)) as store:
            for record in run:
                add(store, record)
    with closing(open_journal(tmp_path)) as store:
        assert arrived(store) == [record.id for record in records]


def test_a_start_after_a_copy_counts_to_its_end_and_evicts_at_once(tmp_path, monkeypatch, any_memory):
    monkeypatch.setattr(restore, "READ_ROWS", 10)
    monkeypatch.setattr("storage.journal.store.READ_ROWS", 10)
    monkeypatch.setattr(places, "HELD_BYTES_MAX", 10_000)
    records = [message(0, 1_000), *(message(n, n) for n in range(1, 200))]
    with closing(open_journal(tmp_path)) as store:
        add(store, *records)
    loaded = []  # for each record, whether it was evicted at once
    told = []
    extend = Tables.extend

    def note_and_extend(tables, run, run_bytes):
        loaded.extend([tables.evicts_at_once] * len(run))
        extend(tables, run, run_bytes)

    def progress(done, total):
        told.append(done)
        assert (done, total) == (len(loaded), 200)

    monkeypatch.setattr(Tables, "extend", note_and_extend)
    limits = StoreLimits(memory_bytes=any_memory)
    with closing(open_store(TTL_MS, limits, tmp_path, T0, progress)) as store:
        assert arrived(store) == [record.id for record in records]
    assert told.count(0) >= 20, "the first pass over the rows is silent"
    assert told[-1] == 200
    assert set(loaded[:180]) == {any_memory == FEW_RECORDS_BYTES}
    assert not loaded[-1]


def test_a_place_leaves_the_disk_with_its_record(tmp_path):
    def saved_places():
        with closing(sqlite3.connect(tmp_path / "journal.sqlite")) as file:
            return file.execute("SELECT count(*) FROM place_v1").fetchone()[0]

    with closing(open_journal(tmp_path)) as store:
        add(store, message(1, 30), message(2, 20), message(3, 10))
        add(store, Record.of("t/2", "", "", T0 + 40, "", TTL_MS))
    assert saved_places() == 1
    with closing(open_journal(tmp_path)) as store:
        clean(store, T0 + 15 + TTL_MS)
    assert saved_places() == 0


@pytest.mark.heavy
def test_an_earlier_release_reads_and_extends_such_a_journal(tmp_path):
    data = tmp_path / "data"
    with closing(open_journal(data)) as store:
        add(store, message(1, 30), message(2, 20))
    command = [sys.executable, "-c", OLD_RELEASE, data, str(TTL_MS), str(T0)]
    assert subprocess.check_output(command, cwd=unpack(tmp_path / "old", "0.2.0"), text=True).split() == [
        "2",
        "''",
    ]
    with closing(open_journal(data)) as store:
        assert arrived(store) == ["t/1", "t/2", "t/old"]
