"""After a failed write, the journal empties its log before it adds records. After other errors it does not.

`tests/system/test_power_cuts.py` shows why, on a disk that really fails.
"""

import sqlite3
from contextlib import closing
from types import SimpleNamespace

import pytest

from storage.journal import file as module
from storage.journal.file import JournalFile, create_journal, row_key
from tests.storage.journals import TTL_MS, make_record

pytestmark = pytest.mark.usefixtures("reading")


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "_BUSY_MS", 10)
    create_journal(tmp_path / "journal.sqlite", map(make_record, range(5)))
    with closing(JournalFile(tmp_path / "journal.sqlite", TTL_MS)) as file:
        file.commit([make_record(5)], ())
        yield file


@pytest.fixture
def reading(file):
    """A read under way, which keeps the log from being emptied until it is closed."""
    with closing(JournalFile(file.path, TTL_MS)) as reader, closing(reader.records(b"")) as records:
        next(records)
        yield records


@pytest.mark.parametrize(
    "code", [sqlite3.SQLITE_IOERR_FSYNC, sqlite3.SQLITE_IOERR_WRITE, sqlite3.SQLITE_FULL]
)
def test_after_a_failed_write_only_new_records_wait_for_an_empty_log(file, reading, monkeypatch, code):
    def fail(*_):
        error = sqlite3.OperationalError("the disk has failed")
        error.sqlite_errorcode = code
        raise error

    with monkeypatch.context() as patch:
        patch.setattr(module, "execute_bulk", fail)
        with pytest.raises(sqlite3.Error, match="the disk has failed"):
            file.commit([make_record(6)], ())
    file.close()
    file.commit((), [row_key(make_record(0))])
    with pytest.raises(sqlite3.Error, match="still being read"):
        file.commit([make_record(6)], ())
    reading.close()
    file.commit([make_record(6)], ())
    with closing(JournalFile(file.path, TTL_MS)) as reader, closing(reader.records(b"")) as records:
        next(records)
        file.commit([make_record(7)], ())


def test_after_a_busy_checkpoint_records_are_added_beside_a_read(file):
    with pytest.raises(sqlite3.Error, match="still being read"):
        file.empty_log()
    file.close()
    file.commit([make_record(6)], ())
    assert file.count(b"") == (0, 7)


def test_after_a_refusal_for_lack_of_space_records_are_added_beside_a_read(file, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(total=2**30, free=0))
        with pytest.raises(OSError, match="are free on the disk"):
            file.commit([make_record(6)], ())
    file.close()
    file.commit([make_record(6)], ())
    assert file.count(b"") == (0, 7)
