"""Test that expired records leave the disk: their rows, their text and the space that they used."""

import os
import sqlite3
import tempfile
from contextlib import closing, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from storage import StoreFull, StoreLimits
from storage.journal.file import FREE_PAGES_MAX
from tests.contracts.stores import FAST_DIR
from tests.storage.journals import T0, TTL_MS, add, clean, held, make_record, open_journal, rows

pytestmark = pytest.mark.usefixtures("any_memory")


def test_expired_rows_are_removed_ten_minutes_after_the_start_and_then_every_minute(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Not earlier: the clock may have been wrong when the node started."""
    now_s = [0]
    removed_s: list[int] = []

    def remove_expired(bound: bytes) -> None:
        removed_s.append(now_s[0])

    monkeypatch.setattr("storage.journal.store.time", SimpleNamespace(monotonic=lambda: now_s[0]))
    with closing(open_journal(tmp_path)) as store:
        monkeypatch.setattr(store.writer, "remove_expired", remove_expired)
        for now_s[0] in range(0, 800, 10):
            store.expire(T0, 10)
    assert removed_s == [600, 660, 720, 780]


@pytest.mark.heavy
def test_expired_records_leave_the_file(tmp_path: Path) -> None:
    """Thousands of records are removed in many small steps, also those from before a restart. All others
    stay.
    """
    records = [make_record(n) for n in range(5_000)]
    with closing(open_journal(tmp_path)) as store:
        add(store, *records)
        assert len(store.expire(T0 + TTL_MS + 1_999, 10_000)) == 2_000
        clean(store, T0 + TTL_MS + 1_999)
    assert rows(tmp_path) == [r.key for r in records[2_000:]]
    wall_ms = T0 + TTL_MS + 3_999
    with closing(open_journal(tmp_path, wall_ms)) as store:
        assert held(store, wall_ms) == held(store) == records[4_000:]
        assert (store.report.restored, store.report.expired) == (1_000, 2_000)
        clean(store, wall_ms)
    assert rows(tmp_path) == [r.key for r in records[4_000:]]


def test_a_clock_set_back_loses_no_new_record(tmp_path: Path) -> None:
    """After the clock was set back, new records can look expired by the earlier time. They must stay in the
    file.
    """
    with closing(open_journal(tmp_path)) as store:
        add(store, *(make_record(n) for n in range(50)))
    with closing(open_journal(tmp_path, T0 + TTL_MS + 100)) as store:
        again = [make_record(n) for n in (0, 25)]
        clean(store, T0 + TTL_MS + 100)
        add(store, *again)
    assert set(rows(tmp_path)) >= {r.key for r in again}


def test_text_of_an_expired_record_is_wiped_while_the_node_runs(tmp_path: Path) -> None:
    """Neither the file nor its log contains the text any more."""
    with closing(open_journal(tmp_path)) as store:
        add(store, make_record(1, "a secret of a day"), make_record(2, "another secret " * 2_000))
        files = [tmp_path / "journal.sqlite", tmp_path / "journal.sqlite-wal"]
        assert any(b"secret" in path.read_bytes() for path in files)
        clean(store, T0 + TTL_MS + 5)
        assert not any(b"secret" in path.read_bytes() for path in files)


def test_a_sweep_with_nothing_to_delete_does_not_write(tmp_path):
    """A write each minute would keep the disk of an idle node from sleeping."""
    with closing(open_journal(tmp_path)) as store:
        add(store, make_record(1))
        clean(store, T0)
        files = list(tmp_path.glob("journal*"))
        for path in files:
            os.utime(path, (0, 0))
        clean(store, T0 + 60_000)
        assert [path.name for path in files if path.stat().st_mtime] == []


@pytest.mark.heavy
def test_the_file_does_not_grow_with_records_that_come_and_go(tmp_path: Path) -> None:
    """Free space in the file is used again. After ten times as many records, the file is not much larger."""
    sizes: list[int] = []
    for generations in (1, 10):
        path = tmp_path / f"{generations}"
        with closing(open_journal(path)) as store:
            for now in range(T0, T0 + generations * TTL_MS, TTL_MS):
                store.expire(now, 10_000)
                clean(store, now)
                store.add_many([make_record(n, time_stamp=now + n) for n in range(3_000)], now)
        sizes.append((path / "journal.sqlite").stat().st_size)
    assert sizes[1] <= sizes[0] * 1.3


@pytest.mark.heavy
def test_a_file_that_is_nearly_empty_gives_space_back(tmp_path: Path) -> None:
    """The disk gets its space back without a restart."""
    with closing(open_journal(tmp_path)) as store:
        add(store, *(make_record(n, "x" * 1_000_000) for n in range(25)))
        assert (tmp_path / "journal.sqlite").stat().st_size > 20_000_000
        clean(store, T0 + TTL_MS + 100)
    assert (tmp_path / "journal.sqlite").stat().st_size < (FREE_PAGES_MAX + 100) * 8_192


times = st.integers(-9, 9)
ids = st.sampled_from("abcdefgh")


@pytest.mark.heavy
@settings(max_examples=40)
@given(
    before=st.lists(st.tuples(ids, times), max_size=8),
    records_max=st.integers(1, 4),
    started=times,
    script=st.lists(st.tuples(st.sampled_from(["add", "expire"]), ids, times), max_size=8),
)
def test_no_row_of_a_held_record_is_removed(
    before: list[tuple[str, int]], records_max: int, started: int, script: list[tuple[str, str, int]]
) -> None:
    """With any clock and any limit, the file has every record that is in memory. When all records have
    expired, it is empty.
    """
    with tempfile.TemporaryDirectory(prefix="dayfly-cleaning-", dir=FAST_DIR) as name:
        path = Path(name)
        with closing(open_journal(path)) as store:
            add(store, *(make_record(0, f"{n}", id, T0 + n) for id, n in before))
        end_ms = T0 + TTL_MS  # at end_ms + n, a record with the time stamp T0 + n expires
        with closing(open_journal(path, end_ms + started, StoreLimits(records_max))) as store:
            for verb, id, n in script:
                if verb == "expire":
                    store.expire(end_ms + n, 100)
                    clean(store, end_ms + n)
                    continue
                with suppress(StoreFull):
                    store.add(make_record(0, f"{n}", id, T0 + n), end_ms + min(n - 1, started))
            kept = {record.key for record in held(store)}
        assert kept <= set(rows(path))
        with closing(open_journal(path, end_ms - 9, StoreLimits(records_max))) as store:
            clean(store, end_ms + 10)
        assert rows(path) == []


@pytest.mark.heavy
def test_a_damaged_page_of_expired_records_does_not_keep_new_ones_from_the_disk(tmp_path: Path) -> None:
    """The page went bad while the node ran, so its rows cannot be removed. New records are still saved."""
    with closing(open_journal(tmp_path)) as store:
        add(store, *(make_record(n, f"{n}" * 300) for n in range(5_000)))  # more than SQLite caches
    wall_ms = T0 + TTL_MS + 4_000
    with closing(open_journal(tmp_path, wall_ms)) as store:
        with (tmp_path / "journal.sqlite").open("rb+") as file:
            at = file.read().index(make_record(1_000).id.encode()) // 8_192 * 8_192
            file.seek(at)
            file.write(b"\xff" * 8_192)
        clean(store, wall_ms)
        new = make_record(6_000)
        add(store, new)
        assert store.trouble == ""
    with closing(open_journal(tmp_path, wall_ms)) as store:
        assert store.report.damage
        assert new in held(store, wall_ms)


@pytest.mark.heavy
def test_a_transaction_is_limited_in_size(tmp_path: Path) -> None:
    """Removed text is overwritten with zeros, which also go into the log. So 30 MB are removed in several
    steps.
    """
    with closing(open_journal(tmp_path)) as store:
        add(store, *(make_record(n, f"{n}" * 1_000_000) for n in range(9)))
        assert store.writer.commits >= 3
        clean(store, T0 + TTL_MS + 100)
    with closing(sqlite3.connect(tmp_path / "journal.sqlite")) as file:
        assert file.execute("SELECT count(*) FROM record").fetchone() == (0,)
