"""Test that the journal's thread needs few calls into SQLite, each of which releases the GIL."""

import sqlite3
from contextlib import closing

import pytest

from storage.journal.bulk import STATEMENT_CHARS_MAX, statement_batches
from storage.journal.file import JournalFile, create_journal, row_key
from tests.storage.journals import T0, TTL_MS, make_record

# They have one time stamp and a topic, so all but the first need a place.
RECORDS = [make_record(n, id=f"logs/{n}", time_stamp=T0) for n in range(1_000)]


@pytest.fixture
def file(tmp_path):
    create_journal(tmp_path / "journal.sqlite", [])
    with closing(JournalFile(tmp_path / "journal.sqlite", TTL_MS)) as file:
        yield file


@pytest.mark.parametrize("variables_max", [999, 32_766], ids=["SQLite 3.31", "SQLite 3.32"])
def test_a_thousand_rows_are_inserted_and_deleted_with_few_statements(file, variables_max):
    file._connection.setlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER, variables_max)
    statements = []
    file._connection.set_trace_callback(statements.append)
    keys = [row_key(record) for record in RECORDS]
    file.commit(RECORDS, ())
    file.commit((), keys[:777])
    assert len(statements) < 50
    assert list(file.records(b"")) == sorted(RECORDS[777:], key=row_key)
    places = dict(zip(sorted(keys), file.places(sorted(keys)), strict=True))
    assert sorted(filter(places.get, places), key=places.get) == keys[777:]


def test_a_deletion_by_range_fetches_few_rows(file):
    file.commit(RECORDS, ())
    keys = sorted(map(row_key, RECORDS))
    fetched, removed = [], []

    def count(_cursor, row):
        fetched.append(row)
        return row

    file._connection.row_factory = count
    assert file.clean(keys[900], removed.extend)
    assert len(fetched) < 10
    assert removed == keys[:900]
    assert [key for key, _ in file.rows(b"")] == keys[900:]


def test_a_long_text_shares_no_statement():
    half = STATEMENT_CHARS_MAX // 2
    records = [make_record(0, "x" * size) for size in (1, 3 * half, half, half, 1)]
    sizes = [[len(record.raw) for record in some] for some in statement_batches(records)]
    assert sizes == [[1], [3 * half], [half, half], [1]]
