"""What a start and the cleaner do about damage, and how long the loss is told."""

import shutil
import sqlite3
from contextlib import closing, suppress
from random import Random
from types import SimpleNamespace

import pytest

from node.apps.alerts.members.health_checks import journal_finding
from storage import DataDir, StoreLimits, StoreUnreadable, open_store
from storage.journal.file import Ending, JournalFile, create_journal, row_key
from storage.journal.loss import Loss
from tests.releases.write_data import DATA, LOSS_NEW_PEER, LOST_DIGEST
from tests.storage.journals import (
    T0,
    TTL_MS,
    add,
    clean,
    damage,
    held,
    make_record,
    open_journal,
    overwrite,
    rows,
    wait_idle,
)

RECORDS = [
    make_record(n, f"text {n:03} ".ljust(500, "x"), time_stamp=T0 - 1_000 * (100 - n)) for n in range(100)
]
VICTIM = RECORDS[7]
OTHERS = RECORDS[:7] + RECORDS[8:]


@pytest.fixture
def journal(tmp_path):
    create_journal(tmp_path / "journal.sqlite", RECORDS)
    return tmp_path / "journal.sqlite"


def trouble(store, wall_ms=T0):
    finding = journal_finding(store, wall_ms)
    return finding.kind if finding else None


def trouble_after_a_start(folder, wall_ms=T0):
    with closing(open_journal(folder, wall_ms)) as store:
        store.expire(wall_ms, 1_000)
        return trouble(store, wall_ms)


def rewrite_in_place(store, journal, content):
    """Change the file under an open store, and empty SQLite's cache."""
    with store.writer._file_lock:
        store.writer._close_file()
        journal.write_bytes(content)


def without_page(content, text):
    at = content.index(text) // 8_192 * 8_192
    return content[:at] + bytes(8_192) + content[at + 8_192 :]


@pytest.mark.parametrize(
    "part", [b"text 007", VICTIM.digest, VICTIM.digest[20:]], ids=["text", "digest", "its end"]
)
def test_a_bad_row_costs_that_row_and_is_told_until_it_is_back(tmp_path, journal, part):
    overwrite(tmp_path, part, bytes([part[0] ^ 1]))
    with closing(open_journal(tmp_path)) as store:
        assert (held(store), store.report.damaged_path, trouble(store)) == (OTHERS, None, "damaged")
    assert rows(tmp_path) == [record.key for record in OTHERS]
    with closing(open_journal(tmp_path)) as store:
        add(store, make_record(200))
        assert trouble(store) == "damaged"
        add(store, VICTIM)
        assert trouble(store) is None
    assert not (tmp_path / "journal-loss.json").exists()
    assert trouble_after_a_start(tmp_path) is None


def test_a_bad_key_in_the_future_does_not_make_all_later_records_late(tmp_path, journal):
    overwrite(tmp_path, RECORDS[-1].key, b"\x01")
    with closing(open_journal(tmp_path)) as store:
        add(store, make_record(200, id="topic/new"))
    with closing(JournalFile(journal, TTL_MS)) as file:
        assert file.places([make_record(200, id="topic/new").key]) == [None]


def test_a_key_that_looks_expired_after_damage_is_a_loss(tmp_path, journal):
    overwrite(tmp_path, RECORDS[0].key, bytes(3))
    assert trouble_after_a_start(tmp_path) == "damaged"


def test_more_bad_rows_than_are_remembered_stay_a_loss(tmp_path, journal, monkeypatch):
    monkeypatch.setattr("storage.journal.loss.KNOWN_MAX", 2)
    overwrite(tmp_path, b"text 00", b"T")
    with closing(open_journal(tmp_path)) as store:
        add(store, *RECORDS[:5], *RECORDS[6:10])
        assert trouble(store) == "damaged"


def test_a_row_that_a_read_found_bad_stays_until_the_loss_is_noted(tmp_path, journal):
    obstacle = tmp_path / "journal-loss.json.partial"
    with closing(open_journal(tmp_path, limits=StoreLimits(memory_bytes=0))) as store:
        obstacle.mkdir()
        overwrite(tmp_path, b"text 007", b"T")
        assert held(store) == OTHERS
    assert VICTIM.key in rows(tmp_path)


def test_a_loss_that_a_read_found_outlasts_a_restart(tmp_path, journal):
    with closing(open_journal(tmp_path, limits=StoreLimits(memory_bytes=0))) as store:
        overwrite(tmp_path, b"text 007", b"T")
        assert held(store) == OTHERS
    assert trouble_after_a_start(tmp_path) == "damaged"


def test_the_note_stays_until_the_copy_is_on_the_disk(tmp_path, journal):
    overwrite(tmp_path, b"text 007", b"T")
    with closing(open_journal(tmp_path)) as store, store.writer._file_lock:
        store.add(VICTIM, T0)
        store.expire(T0, 1)
        store.loss.save()
        assert (tmp_path / "journal-loss.json").exists()


@pytest.mark.parametrize("text", [b"text 007", b"SQLite format"])
def test_a_rewrite_is_told_for_one_ttl_also_after_a_clock_that_was_ahead(tmp_path, journal, text):
    journal.write_bytes(without_page(journal.read_bytes(), text))
    told = [trouble_after_a_start(tmp_path, wall_ms) for wall_ms in (T0, T0 + TTL_MS, T0 + TTL_MS - 1)]
    assert told == ["damaged", None, "damaged"]


def test_a_rewrite_is_told_even_if_the_start_goes_no_further(tmp_path, journal, monkeypatch):
    def swap_and_die(directory, wall_ms):
        swap(directory, wall_ms)
        raise KeyboardInterrupt

    swap = DataDir.swap
    journal.write_bytes(without_page(journal.read_bytes(), b"text 007"))
    with monkeypatch.context() as patch:
        patch.setattr(DataDir, "swap", swap_and_die)
        with pytest.raises(KeyboardInterrupt):
            open_journal(tmp_path)
    assert trouble_after_a_start(tmp_path) == "damaged"


def test_damage_that_a_start_meets_halfway_costs_no_record_that_it_had_loaded(tmp_path, journal, monkeypatch):
    monkeypatch.setattr("storage.journal.restore.READ_ROWS", 10)
    overwrite(tmp_path, b"text 007", b"T")
    overwrite(tmp_path, RECORDS[70].key, b"\x01")
    heard = []
    listener = SimpleNamespace(add=lambda run: heard.extend(run.values()), clear=heard.clear)
    for _ in range(2):
        with closing(open_store(TTL_MS, None, tmp_path, T0, listener=listener)) as store:
            assert held(store) == heard == [record for record in OTHERS if record != RECORDS[70]]


@pytest.mark.parametrize(
    ("peer", "durable_seq", "lasts"), [("old", 5, False), ("old", 4, True), ("new", 5, True)]
)
def test_only_the_saved_copies_of_an_old_peer_end_a_loss_for_good(tmp_path, peer, durable_seq, lasts):
    """A new peer holds the same records only because it has copied them from this node."""
    loss = Loss(tmp_path / "note", until_ms=0)
    loss.add_unknown(T0 + TTL_MS)
    loss.add_new_peer("new")
    loss.on_in_sync(peer, seq=5)
    loss.shrink_note(durable_seq, T0)
    loss.save()
    assert Loss(tmp_path / "note", until_ms=0).lasts(T0) is lasts


@pytest.mark.parametrize("content", [b"", b"{}", b"\xff\0", b'{"format": 2}'])
def test_a_note_that_cannot_be_read_is_a_loss(tmp_path, journal, content):
    (tmp_path / "journal-loss.json").write_bytes(content)
    assert trouble_after_a_start(tmp_path) == "damaged"


def test_the_first_format_of_the_note_opens(tmp_path):
    shutil.copy(DATA / "journal-loss-v1.txt", tmp_path / "journal-loss.json")
    loss = Loss(tmp_path / "journal-loss.json", until_ms=0)
    loss.on_in_sync(LOSS_NEW_PEER, seq=1)
    assert (loss.missing(6), loss.missing(7)) == ([LOST_DIGEST], [])
    assert (loss.has_unknown(7), loss.has_unknown(8)) == (True, False)


def test_the_damaged_file_goes_after_one_ttl(tmp_path, journal):
    damage(journal)
    with closing(open_journal(tmp_path)) as store:
        log = tmp_path / f"{store.report.damaged_path.name}-wal"
        log.touch()
        clean(store, T0 + TTL_MS - 1_000)
        assert store.report.damaged_path.exists()
        assert log.exists()
        clean(store, T0 + TTL_MS + 1_000)
        assert not store.report.damaged_path.exists()
        assert not log.exists()


@pytest.mark.parametrize("case", ["page", "page, by key", "raised key"])
def test_damage_that_the_cleaner_meets_is_told_until_it_works(tmp_path, journal, case):
    intact = journal.read_bytes()
    broken = without_page(intact, b"text 007")
    if case == "raised key":
        broken = intact.replace(VICTIM.key, b"\x01" + VICTIM.key[1:])
    with closing(open_journal(tmp_path)) as store:
        rewrite_in_place(store, journal, broken)
        if case == "page, by key":
            store.writer.remove_ended([Ending.of(VICTIM, TTL_MS)])
            wait_idle(store)
            assert trouble(store) == "unreadable"
        clean(store, T0 + TTL_MS)
        assert (trouble(store), store.trouble) == ("unreadable", "")
        rewrite_in_place(store, journal, intact)
        clean(store, T0 + TTL_MS)
        assert trouble(store) is None


@pytest.mark.alarm(silent="damaged unreadable")
@pytest.mark.parametrize("code", [sqlite3.SQLITE_BUSY, sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR_WRITE])
def test_a_busy_or_full_disk_is_no_damage(tmp_path, journal, monkeypatch, code):
    def fail(*arguments):
        error = sqlite3.OperationalError("not now")
        error.sqlite_errorcode = code
        raise error

    monkeypatch.setattr(JournalFile, "clean", fail)
    with closing(open_journal(tmp_path)) as store:
        clean(store, T0 + TTL_MS)
        assert trouble(store) is None


def test_a_step_of_the_vacuum_frees_many_pages(tmp_path, monkeypatch):
    monkeypatch.setattr("storage.journal.file.FREE_PAGES_MAX", 10)
    create_journal(tmp_path / "journal.sqlite", [make_record(0, "x" * 1_000_000)])
    with closing(JournalFile(tmp_path / "journal.sqlite", TTL_MS)) as file:
        assert [file.clean(b"\xff") for _ in range(3)] == [True, True, False]


def test_a_clock_that_is_behind_keeps_the_next_record_of_an_id_until_a_retraction(tmp_path):
    old = make_record(0, "old", "job/state")
    new = make_record(TTL_MS, "new", "job/state")
    create_journal(tmp_path / "journal.sqlite", [old, new])
    open_journal(tmp_path).close()
    assert rows(tmp_path) == [old.key, new.key]
    tombstone = make_record(1, "", "job/state")
    with closing(open_journal(tmp_path)) as store:
        add(store, tombstone)
        assert store.take_successors(new.time_stamp) == []
    assert rows(tmp_path) == [row_key(tombstone)]


def test_a_retraction_erases_every_later_record_of_its_id(tmp_path):
    records = [make_record(n * TTL_MS, f"text {n}", "job/state") for n in range(3)]
    create_journal(tmp_path / "journal.sqlite", records)
    tombstone = make_record(1, "", "job/state")
    with closing(open_journal(tmp_path)) as store:
        add(store, tombstone)
    assert rows(tmp_path) == [row_key(tombstone)]


def test_the_next_record_of_an_id_keeps_its_row_when_its_time_comes(tmp_path):
    old = make_record(0, "old", "job/state")
    new = make_record(TTL_MS, "new", "job/state")
    create_journal(tmp_path / "journal.sqlite", [old, new])
    with closing(open_journal(tmp_path)) as store:
        assert store.take_successors(new.time_stamp) == [new]
        store.add(new, new.time_stamp)
    assert new.key in rows(tmp_path)


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("seed", range(12))
def test_after_any_damage_a_store_has_all_records_or_says_so(tmp_path, journal, seed):
    content = bytearray(journal.read_bytes())
    rng = Random(seed)
    if seed % 3:
        content[rng.randrange(len(content))] ^= rng.randrange(1, 256)
    else:
        at = rng.randrange(0, len(content), 8_192)
        content[at : at + 8_192] = bytes(8_192)
    for start in range(3):
        with closing(open_journal(tmp_path, limits=StoreLimits(memory_bytes=0))) as store:
            if start == 0:
                rewrite_in_place(store, journal, content)
            found = []
            with suppress(StoreUnreadable):
                found = held(store)
            assert set(found) <= set(RECORDS)
            assert found == RECORDS or trouble(store)
