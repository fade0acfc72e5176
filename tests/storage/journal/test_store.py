"""Test the journal store when nothing goes wrong: confirmed records are in the file, and replaced ones leave
it.

tests/contracts has the tests that every store must pass.
"""

import sqlite3
import threading
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from storage import IdTaken, Inserted, MemoryStore, StoreLimits, open_store
from storage.journal import working
from storage.journal.file import TRANSACTION_RECORDS_MAX, JournalFile
from tests.storage.journals import (
    T0,
    TTL_MS,
    Watch,
    add,
    held,
    make_record,
    open_journal,
    rows,
    wait_durable,
)

RECORDS = [
    make_record(1),
    make_record(2, "é¤🦔" * 400),
    make_record(3, "\x00 and \r\n are text too"),
    make_record(4, "x" * 2_100),
    make_record(5, "y" * 9_000),
    make_record(6, "z" * 1_000_000),
    make_record(7, id="i" * 256),
    make_record(8, id="w", time_stamp=T0 + 60_000),
]


def test_without_a_directory_the_store_is_memory() -> None:
    assert type(open_store(TTL_MS)) is MemoryStore


def test_a_restarted_store_holds_the_same_records(tmp_path: Path) -> None:
    """Texts of any length and with any character come back unchanged and in time order."""
    with closing(open_journal(tmp_path)) as store:
        add(store, *reversed(RECORDS))
    with closing(open_journal(tmp_path)) as store:
        assert held(store) == RECORDS
        assert [r for _, r in store.arrivals(0, T0, 100)] == RECORDS
        assert store.writer.durable_seq == store.statistics().seq == len(RECORDS)
        assert store.report.restored == len(RECORDS)
        assert (store.report.damage, store.report.damaged_path) == ("", None)
        assert store.add(RECORDS[0], T0) == IdTaken(RECORDS[0])
        assert store.add(make_record(9), T0) == Inserted(9)


def test_a_new_record_after_a_restart_must_be_written_too(tmp_path: Path) -> None:
    """After a restart, a new record does not count as saved before it is written."""
    with closing(open_journal(tmp_path)) as store:
        add(store, make_record(1))
    with closing(open_journal(tmp_path)) as store:
        before = store.writer.commits
        add(store, make_record(2))
        assert store.writer.commits == before + 1
        assert store.writer.durable_seq == 2


@pytest.mark.heavy
def test_many_records_share_a_commit(tmp_path: Path) -> None:
    """One transaction can hold up to a thousand records, so thousands of records need few of them."""
    with closing(open_journal(tmp_path)) as store:
        count = 5 * TRANSACTION_RECORDS_MAX
        for n in range(count):
            store.add(make_record(n), T0)
        wait_durable(store.writer, count)
        assert 5 <= store.writer.commits <= count / 20


def test_the_caller_is_called_when_records_are_saved(tmp_path: Path) -> None:
    """The store calls `on_change` only after the commit. So a caller that waits for a record then finds it
    saved.
    """
    with closing(open_journal(tmp_path)) as store:
        watch = Watch(store)
        for n in range(1, 50):
            stored = store.add(make_record(n), T0)
            assert isinstance(stored, Inserted)
            watch.wait(lambda seq=stored.seq: store.writer.durable_seq >= seq)
        assert store.writer.durable_seq == 49


def test_closing_writes_what_waits(tmp_path: Path) -> None:
    records = [make_record(n) for n in range(3_000)]
    with closing(open_journal(tmp_path)) as store:
        for record in records:
            store.add(record, T0)
    assert rows(tmp_path) == [r.key for r in records]
    assert not (tmp_path / "journal.sqlite-wal").exists()


def test_a_superseded_record_leaves_the_file(tmp_path: Path) -> None:
    """A replaced record does not come back after a restart, whether or not it was already in the file."""
    with closing(open_journal(tmp_path)) as store:
        late, early = make_record(5, "late", "a"), make_record(4, "early", "a")
        add(store, late)
        assert store.add(early, T0) == Inserted(2, late)
        store.add(make_record(7, "late", "b"), T0)
        store.add(make_record(6, "early", "b"), T0)
        wait_durable(store.writer, 4)
    assert rows(tmp_path) == [early.key, make_record(6, "early", "b").key]


def test_a_record_that_is_added_again_is_written_again(tmp_path: Path) -> None:
    """A record was replaced by another one with the same id. It can be added again when the other has
    expired, and must then be in the file again.
    """
    late, early = make_record(5, "late", "a"), make_record(4, "early", "a")
    with closing(open_journal(tmp_path)) as store:
        add(store, late, early)
        assert store.add(late, T0 + TTL_MS + 4) == Inserted(3)
    assert late.key in rows(tmp_path)


def test_two_rows_of_one_id_are_merged_at_the_start(tmp_path: Path) -> None:
    """If a file has two records with one id, the one with the smaller key stays, as always."""
    early, late = make_record(4, "early", "a"), make_record(5, "late", "a")
    with closing(open_journal(tmp_path)) as store:
        add(store, early)
    with closing(sqlite3.connect(tmp_path / "journal.sqlite")) as file, file:
        row = (late.key, late.id.encode(), late.raw.encode(), late.signature.encode())
        file.execute("INSERT INTO record VALUES (?, ?, ?, ?)", row)
    with closing(open_journal(tmp_path)) as store:
        assert held(store) == [early]
    assert rows(tmp_path) == [early.key]


def test_a_store_with_smaller_limits_leaves_the_rest_in_the_file(tmp_path: Path) -> None:
    """A lower limit deletes nothing. Records that do not fit are reported, and are back when the limit is
    raised again.
    """
    records = [make_record(n) for n in range(10)]
    with closing(open_journal(tmp_path)) as store:
        add(store, *records)
    with closing(open_journal(tmp_path, limits=StoreLimits(records_max=7))) as store:
        assert held(store) == records[:7]
        assert (store.report.restored, store.report.left_out) == (7, 3)
    with closing(open_journal(tmp_path)) as store:
        assert held(store) == records


def test_the_start_reports_its_progress(tmp_path: Path) -> None:
    """The store reports its progress, from 0 to all records."""
    with closing(open_journal(tmp_path)) as store:
        add(store, *(make_record(n) for n in range(100)))
    told: list[tuple[int, int]] = []
    with closing(open_store(TTL_MS, None, tmp_path, T0, lambda done, total: told.append((done, total)))):
        assert told[0] == (0, 100)
        assert told[-1] == (100, 100)


@pytest.mark.parametrize("step", ["check", "count", "continue_order"])
def test_the_start_reports_progress_during_a_long_statement(tmp_path, monkeypatch, step):
    monkeypatch.setattr(working, "LOOK_EVERY_S", 0.01)
    told = threading.Event()
    original = getattr(JournalFile, step)

    def slowly(file, *arguments):
        told.clear()
        end_s = time.monotonic() + 20
        while not told.is_set():
            assert time.monotonic() < end_s, "no progress is reported"
            file._connection.execute("PRAGMA quick_check").fetchall()
        return original(file, *arguments)

    monkeypatch.setattr(JournalFile, step, slowly)
    open_store(TTL_MS, None, tmp_path, T0, lambda done, total: told.set()).close()


def test_a_statement_that_hangs_reports_no_progress(monkeypatch):
    monkeypatch.setattr(working, "LOOK_EVERY_S", 0.001)
    looks = threading.Semaphore(0)
    # The clocks stand still, because threads of other tests may use the processor.
    clocks = SimpleNamespace(process_time=lambda: 7.0, thread_time=lambda: looks.release() or 1.0)
    monkeypatch.setattr(working, "time", clocks)
    told = []
    with working.reporting_work(lambda: told.append("work")):
        assert all(looks.acquire(timeout=20) for _ in range(3))
    assert not told


@pytest.mark.parametrize("ttl_ms", [0, -5])
def test_a_journal_without_a_lifetime_is_refused(tmp_path: Path, ttl_ms: int) -> None:
    """The error must not leave the directory locked."""
    with pytest.raises(ValueError, match="ttl_ms"):
        open_store(ttl_ms, None, tmp_path, T0)
    open_journal(tmp_path).close()


def test_a_write_that_fails_as_the_store_closes_is_tried_once_more(tmp_path, monkeypatch):
    store = open_journal(tmp_path)
    commit = JournalFile.commit
    is_writing = threading.Event()

    def fail_once(*_):
        monkeypatch.setattr(JournalFile, "commit", commit)
        is_writing.set()
        store.writer._closing.wait()
        raise sqlite3.OperationalError("disk I/O error")

    monkeypatch.setattr(JournalFile, "commit", fail_once)
    store.add(make_record(1), T0)
    is_writing.wait()
    store.close()
    with closing(open_journal(tmp_path)) as reopened:
        assert held(reopened) == [make_record(1)]
