"""Test that the journal saves labels, short TTLs and tombstones, and wipes what was retracted."""

import sqlite3
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from storage import JournalStore, StoreLimits, open_store
from storage.journal.file import create_journal
from tests.storage.journals import (
    T0,
    TTL_MS,
    add,
    copy_as_after_a_crash,
    held,
    make_record,
    open_journal,
    rows,
    wait_for,
    wait_idle,
)
from validator.series import PLAN_PREFIX

TITLED = make_record(1, label="title: Door\n")
SHORT = make_record(2, label="ttl: 600\n")
GONE = make_record(3, raw="", id="gone")


def version(path: Path) -> int:
    with closing(sqlite3.connect(path / "journal.sqlite")) as file:
        return int(file.execute("PRAGMA user_version").fetchone()[0])


def test_labels_short_lives_and_tombstones_survive_a_restart(tmp_path: Path) -> None:
    """They come back as they were, together with the plain records that the file had before."""
    plain = make_record(0)
    with closing(open_journal(tmp_path)) as store:
        add(store, plain)
        add(store, TITLED, SHORT, GONE)
    with closing(open_journal(tmp_path)) as store:
        assert held(store) == [SHORT, plain, TITLED, GONE]
        assert store.report.damage == ""


@pytest.mark.parametrize("extended", [TITLED, SHORT, GONE])
def test_an_older_release_can_read_the_file_until_it_has_something_new(
    tmp_path: Path, extended: object
) -> None:
    """The format changes with the first row that needs it. An older release then says why it cannot start."""
    with closing(open_journal(tmp_path)) as store:
        add(store, make_record(0))
    assert version(tmp_path) == 1
    with closing(open_journal(tmp_path)) as store:
        add(store, extended)
    assert version(tmp_path) == 2


def test_a_text_that_was_retracted_leaves_the_disk_within_a_second(tmp_path: Path) -> None:
    """Neither the file nor its log contains the text any more, although the node is busy."""
    secret = make_record(1, "a secret " * 1_000, "gone")
    files = [tmp_path / "journal.sqlite", tmp_path / "journal.sqlite-wal"]
    with closing(open_journal(tmp_path)) as store:
        add(store, secret, make_record(5))
        assert any(b"secret" in path.read_bytes() for path in files)
        add(store, GONE)
        wait_for(lambda: not store.writer._log_dirty)
        assert not any(b"secret" in path.read_bytes() for path in files)
        assert held(store) == [GONE, make_record(5)]


def test_a_peers_tombstone_is_saved_at_once_even_among_copies_that_may_wait(tmp_path, monkeypatch):
    monkeypatch.setattr("storage.journal.writer.DEFER_S_MAX", 3600)
    with closing(open_journal(tmp_path)) as store:
        add(store, make_record(0))  # The first write after a start is never deferred.
        with store.from_peer():
            store.add_many([TITLED, GONE], T0)
        wait_idle(store)
        copy_as_after_a_crash(tmp_path, tmp_path / "crashed")
    with closing(open_journal(tmp_path / "crashed")) as store:
        assert GONE in held(store)


def test_after_a_crash_between_two_writes_the_tombstone_wins(tmp_path: Path) -> None:
    """The tombstone is written before its text is removed. So a crash can leave both in the file."""
    text = make_record(1, "a secret", "gone")
    create_journal(tmp_path / "journal.sqlite", [text, GONE])
    with closing(open_journal(tmp_path)) as store:
        assert held(store) == [GONE]
    assert rows(tmp_path) == [GONE.key]


def test_the_log_of_a_crashed_node_is_emptied_at_its_next_start(tmp_path: Path) -> None:
    """The crash may have come right after a text was retracted."""
    with closing(open_journal(tmp_path / "a")) as store:
        add(store, make_record(1, "a secret", "gone"), GONE)
        copy_as_after_a_crash(tmp_path / "a", tmp_path / "b")
    with closing(open_journal(tmp_path / "b")) as store:
        wait_for(lambda: not store.writer._log_dirty)
        assert all(b"secret" not in path.read_bytes() for path in (tmp_path / "b").glob("journal*"))


def expire_and_clean(store: JournalStore, wall_ms: int) -> None:
    """Do what a node does when the clock has shown this time for ten minutes."""
    with pytest.MonkeyPatch.context() as patch:
        for minutes in (0, 11):
            now_s = time.monotonic() + minutes * 60
            patch.setattr("storage.journal.store.time", SimpleNamespace(monotonic=lambda s=now_s: s))
            store.expire(wall_ms, 100)
    wait_idle(store)


def test_a_short_life_ends_on_the_disk_too(tmp_path: Path) -> None:
    """The row goes with the next cleaning, also if the record ended while the node was stopped."""
    end_ms = SHORT.ends_at(TTL_MS)
    assert end_ms == SHORT.time_stamp + 600_000
    other = make_record(4, label="ttl: 600\n")
    with closing(open_journal(tmp_path)) as store:
        add(store, TITLED, SHORT, other)
        expire_and_clean(store, end_ms)
        assert held(store, end_ms) == [other, TITLED]
    assert rows(tmp_path) == [TITLED.key, make_record(4).key[:8] + other.digest]
    with closing(open_journal(tmp_path, end_ms + 2)) as store:
        assert (store.report.restored, store.report.expired) == (1, 1)
        expire_and_clean(store, end_ms + 2)
    assert rows(tmp_path) == [TITLED.key]


def test_ten_minutes_stay_ten_minutes_with_another_ttl(tmp_path: Path) -> None:
    """After the user has changed `--ttl`, a record with a life of its own ends at the same time as before."""
    with closing(open_journal(tmp_path)) as store:
        add(store, SHORT)
    for ttl_ms in (TTL_MS // 24, 2 * TTL_MS):
        with closing(open_store(ttl_ms, None, tmp_path, T0)) as store:
            (record,) = store.page(b"", T0, 9)
            assert (record.digest, record.time_stamp) == (SHORT.digest, SHORT.time_stamp)
            assert record.ends_at(ttl_ms) == SHORT.ends_at(TTL_MS)


def test_a_damaged_file_gives_back_its_labels(tmp_path: Path) -> None:
    """The replacement of a damaged journal has the same format and the same records."""
    with closing(open_journal(tmp_path)) as store:
        add(store, TITLED, SHORT, GONE)
    data = (tmp_path / "journal.sqlite").read_bytes()
    (tmp_path / "journal.sqlite").write_bytes(data[:39] + bytes([data[39] ^ 1]) + data[40:])
    with closing(open_journal(tmp_path)) as store:
        assert store.report.damage
        assert held(store) == [SHORT, TITLED, GONE]
    assert version(tmp_path) == 2


def test_a_full_store_restarts_with_its_reserve(tmp_path: Path) -> None:
    """Tombstones had used the reserve. No text beside them is left out because they are read first."""
    limits = StoreLimits(records_max=16)
    texts = [make_record(n) for n in range(1, 17)]
    with closing(open_journal(tmp_path, limits=limits)) as store:
        add(store, *texts, make_record(0, "", "gone"))
    with closing(open_journal(tmp_path, limits=limits)) as store:
        assert held(store) == [make_record(0, "", "gone"), *texts]


def test_a_start_hands_over_what_has_expired_while_the_node_was_down(tmp_path, monkeypatch):
    """A plan may be due all the same, and the newest records may never have been forwarded."""
    monkeypatch.setattr("storage.journal.restore.LAST_EXPIRED_BYTES", 25_000)
    old_plan = make_record(0, id=f"{PLAN_PREFIX}old")
    texts = [make_record(n, "x" * 10_000) for n in range(1, 5)]
    short_plan = make_record(TTL_MS, id=f"{PLAN_PREFIX}short", label="ttl: 10\n")
    create_journal(tmp_path / "journal.sqlite", [old_plan, *texts, short_plan])
    with closing(open_journal(tmp_path, T0 + TTL_MS + 60_000)) as store:
        assert store.report.take_expired_plans() == [old_plan, short_plan]
        assert store.report.take_last_expired() == texts[-2:]
