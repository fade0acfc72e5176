"""The journal's SQLite file: one row per record.

The row key is the time stamp and the digest. So expired rows are contiguous and cheap to delete, and every
row carries its own checksum.

A file stays at schema version 1 until the first extended record adds the `label` column, so opening it needs
no write. The table `place_v1` (see `places.py`) is added when it is first needed. A stored file may lack rows
there, or have some whose records are gone.

Durability rests on these settings of SQLite (https://www.sqlite.org/pragma.html):

- `journal_mode=WAL`: a transaction is either completely in the log or not at all.
- `synchronous=FULL`: the log is synced after each commit, so the commit survives a power cut.
- The VFS `unix-excl`: no other program can open the file, and SQLite maps no shared memory, which could end
  the process on a full disk. See `system.SQLITE_VFS` for Windows.
- `secure_delete=ON`: deleted content is overwritten with zeros.

They do not help against a disk that confirms too early, or a file that is separated from its log
(https://www.sqlite.org/howtocorrupt.html).
"""

import contextlib
import os
import shutil
import sqlite3
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from itertools import accumulate, islice
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from storage import system
from storage.data_dir import LOG_SUFFIX, StoreUnusable, create_private, partial_of, remove_partial
from storage.journal.bulk import Row, execute_bulk, statement_batches
from storage.journal.places import assign, place_of
from storage.memory.tables import Entry
from validator import ExtendedRecord, Record
from validator.manifest import FILE_TYPE, MANIFEST_CHARS_MAX
from validator.record import KEY_BYTES, plain_record

# Version 1 has neither labels nor tombstones.
SCHEMA_VERSION = 2

# "Df". The header holds the version twice, alone and added to this number; a mismatch means damage.
APPLICATION_ID = 0x44660000

_TABLE = """
CREATE TABLE record (
    key BLOB PRIMARY KEY NOT NULL, id BLOB NOT NULL, raw BLOB NOT NULL, signature BLOB NOT NULL
) WITHOUT ROWID
"""

_PLACES = """
CREATE TABLE IF NOT EXISTS place_v1 (key BLOB PRIMARY KEY NOT NULL, place INTEGER NOT NULL) WITHOUT ROWID
"""

# Places have no checksum. A larger one is damaged, and its successors could overflow. Texts count as larger.
_PLACE_MAX = 3 << 61

_INSERT = "INSERT OR REPLACE INTO record (key, id, raw, signature) VALUES {}"
_INSERT_EXTENDED = "INSERT OR REPLACE INTO record VALUES {}"

# The result is one text, because fetching a row releases the GIL (see `bulk.py`). A key that damage has given
# another type comes out empty.
_FIRST_SIZES = """
SELECT group_concat(hex(CASE typeof(key) WHEN 'blob' THEN key END) || ':' || size, ' ')
FROM (SELECT key, ifnull(length(raw), 0) AS size FROM record ORDER BY key LIMIT ?)
"""

# Records of up to 2,000 bytes need no overflow page. At 4,096 that limit is 1,000 bytes; at 16,384 saving one
# record writes twice as much (measured).
_PAGE_BYTES = 8192

# Checkpoint the WAL at 4 MiB. SQLite's default of 1,000 pages is no faster (measured).
_LOG_PAGES = 500

# SQLite's own checkpoints never wait for a reader, so a long listing could let the WAL grow without end.
LOG_BYTES_MAX = 16 * 1024 * 1024

# How long one connection waits for a lock of the other.
_BUSY_MS = 1_000

# Larger transactions save no time per record (measured).
TRANSACTION_RECORDS_MAX = 1_000

# Keeps the WAL at a few megabytes. A longer record gets a transaction of its own.
TRANSACTION_CHARS_MAX = 4 * 1024 * 1024

# Keys in one query. Each count is a statement of its own, and `sqlite3` caches 128 statements.
LOOKUP_KEYS = 64

# Kept free, because even a deletion must first write to the WAL. On a small disk, an eighth of it.
RESERVE_BYTES = 32 * 1024 * 1024

# Vacuum once more than 16 MiB, and more than half of the file, are unused.
FREE_PAGES_MAX = 2_048

# A quota, or a full network volume, shows as a failed write or sync.
_NOT_DAMAGE = (
    sqlite3.SQLITE_BUSY,
    sqlite3.SQLITE_LOCKED,
    sqlite3.SQLITE_CANTOPEN,
    sqlite3.SQLITE_NOMEM,
    sqlite3.SQLITE_FULL,
    sqlite3.SQLITE_IOERR_WRITE,
    sqlite3.SQLITE_IOERR_FSYNC,
)

# Steps of SQLite's virtual machine: about 30 rows.
_STEPS_BETWEEN_CHECKS = 1_000

# Takes the SQL for a row's label, and returns a condition in SQL with its parameters.
Condition = Callable[[str], tuple[str, list[str]]]


class JournalDamaged(sqlite3.DatabaseError):
    """Damage that our own checks found."""


class Ending(NamedTuple):
    """A row to delete by key once its record has expired. Sorts by `end_ms`."""

    end_ms: int
    key: bytes
    chars: int

    @staticmethod
    def of(record: Entry, ttl_ms: int) -> Ending:
        return Ending(record.ends_at(ttl_ms), row_key(record), record.size_bytes)


class JournalFile:
    """A connection to the journal's SQLite file, for one thread at a time.

    After any error, call `close`; the next use reopens the file.
    """

    def __init__(self, path: Path, ttl_ms: int) -> None:
        self.path = path
        self._log_path = f"{path}{LOG_SUFFIX}"
        self._ttl_ms = ttl_ms
        self._open: sqlite3.Connection | None = None  # opened at the first use, also after `close`
        self._last_place = 0
        self._log_may_have_gap = False  # see `_writing`

    @property
    def _connection(self) -> sqlite3.Connection:
        if self._open is None:
            self._open = _connect(self.path)
        return self._open

    def check(self) -> None:
        """Check the header and SQLite's structures.

        Raises:
            StoreUnusable: a later release wrote the file.
            sqlite3.DatabaseError: the file is damaged or cannot be opened.
        """
        version = self._pragma("user_version")
        if not version or self._pragma("application_id") != APPLICATION_ID + version:
            raise JournalDamaged("the header of the file is damaged or does not belong to a Dayfly journal")
        if version > SCHEMA_VERSION:
            raise StoreUnusable(
                f"the journal {self.path} cannot be used: it has schema version {version}, and this "
                f"version of Dayfly reads versions up to {SCHEMA_VERSION}; start the newer one that wrote it"
            )
        # This takes 0.3 s for a million records.
        problem: str = self._connection.execute("PRAGMA quick_check(1)").fetchone()[0]
        if problem != "ok":
            raise JournalDamaged(" ".join(problem.split()))

    def count(self, bound: bytes) -> tuple[int, int]:
        """Return how many rows lie below `bound`, and how many do not."""
        counts = self._connection.execute(
            "SELECT count(*) FILTER (WHERE key < ?1), count(*) FILTER (WHERE key >= ?1) FROM record", (bound,)
        ).fetchone()
        return int(counts[0]), int(counts[1])

    def records(
        self, begin: bytes, end: bytes = b"\xff", newest_first: bool = False
    ) -> Generator[Record | None]:
        """Yield the records with row keys in [begin, end), and None for a damaged row.

        A caller that stops early must close the generator.
        """
        with contextlib.closing(self.rows(begin, end, newest_first)) as rows:
            for _, record in rows:
                yield record

    def rows(
        self, begin: bytes, end: bytes = b"\xff", newest_first: bool = False
    ) -> Generator[tuple[object, Record | None]]:
        """Yield each result of `records` with its row key. After damage, that may be of any type."""
        query = "SELECT * FROM record WHERE key >= ? AND key < ? ORDER BY key"
        if newest_first:
            query += " DESC"
        cursor = self._select(query, (begin, end))
        # Otherwise SQLite keeps the file open. If a new journal then replaces this one, SQLite could delete
        # the write-ahead log of the new one.
        with contextlib.closing(cursor):
            for row in cursor:
                yield row[0], self._verified(row)

    def check_order(self, count: int) -> None:
        """Raise sqlite3.DatabaseError unless so many of the first row keys ascend."""
        last = b""
        with contextlib.closing(
            self._select("SELECT key FROM record ORDER BY key LIMIT ?", (count,))
        ) as keys:
            for (key,) in keys:
                last = checked_key(key, after=last)

    def lookup(self, keys: Iterable[bytes]) -> Generator[Record | None]:
        """Yield the record for each row key, or None if its row is damaged.

        Rows are read as they are consumed. A caller that stops early must close the generator.

        Raises:
            JournalDamaged: a row was not found. It may be intact, because one damaged key misleads the
                searches for many others.
        """
        rest = iter(keys)
        while some := list(islice(rest, LOOKUP_KEYS)):
            # The left side of an outer join is always the outer loop, so the rows come in the order of the
            # keys (https://www.sqlite.org/optoverview.html#order_of_tables_in_a_join).
            values = ",".join(["(?)"] * len(some))
            query = f"SELECT record.* FROM (VALUES {values}) LEFT JOIN record ON key = column1"  # noqa: S608
            with contextlib.closing(self._select(query, some)) as cursor:
                for key, row in zip(some, cursor, strict=False):
                    if row[0] != key:
                        raise JournalDamaged("a saved record cannot be found, so the file is damaged")
                    yield self._verified(row)

    def matching(self, first: bytes, last: bytes, condition: Condition, end_s: float) -> bytes:
        """Return the joined keys from `first` to `last` whose rows meet a condition. No row is verified.

        Raises sqlite3.Error, with SQLITE_INTERRUPT if `time.perf_counter` has passed `end_s`.
        """
        version = self._pragma("user_version")
        where, values = condition("label" if version >= 2 else "x''")
        # `hex` would add a third to the time. A key that SQLite cut at a NUL would merely be missing.
        joined = "CAST(group_concat(key, '') AS BLOB)"
        query = f"SELECT {joined} FROM record WHERE key BETWEEN ? AND ? AND {where}"  # noqa: S608
        connection = self._connection
        connection.set_progress_handler(lambda: time.perf_counter() > end_s, _STEPS_BETWEEN_CHECKS)
        try:
            ((keys,),) = self._select(query, (first, last, *values)).fetchall()
        finally:
            connection.set_progress_handler(None, 0)
        # The writer may just have added the first labels, which the condition has then not seen.
        return keys if keys and version == self._pragma("user_version") else b""

    def places(self, keys: Sequence[bytes]) -> list[int | None]:
        """Return the saved place for each of these ascending row keys, or None."""
        if not self._has_places():
            return [None] * len(keys)
        query = "SELECT key, CAST(place AS INTEGER) FROM place_v1 WHERE key BETWEEN ? AND ? AND place < ?"
        saved = dict(self._connection.execute(query, (keys[0], keys[-1], _PLACE_MAX)))
        return [saved.get(key) for key in keys]

    def continue_order(self, end: bytes) -> None:
        """Make `commit` place new records after all that the file holds. Rows from `end` on are damaged."""
        (key,) = self._connection.execute("SELECT max(key) FROM record WHERE key < ?", (end,)).fetchone()
        self._last_place = place_of(int.from_bytes(key[:8], "big")) if isinstance(key, bytes) else 0
        if self._has_places():
            query = "SELECT CAST(max(place) AS INTEGER) FROM place_v1 WHERE place < ?"
            (place,) = self._connection.execute(query, (_PLACE_MAX,)).fetchone()
            self._last_place = max(self._last_place, place or 0)

    def file_records(self) -> Generator[Record]:
        """Yield every undamaged record that may be a file, whether it has expired or not."""
        if self._pragma("user_version") < 2:  # no labels, so no files
            return
        # The length comes first, because SQLite must read through a text to get at the label behind it.
        query = "SELECT * FROM record WHERE length(raw) <= ? AND instr(label, ?)"
        cursor = self._connection.execute(query, (4 * MANIFEST_CHARS_MAX, FILE_TYPE.encode()))
        with contextlib.closing(cursor):
            yield from (record for record in map(self._verified, cursor) if record is not None)

    def records_under(self, prefix: str, end: bytes) -> Generator[Record]:
        """Yield the undamaged records with this ASCII prefix of the id, and a row key below `end`."""
        query = "SELECT * FROM record WHERE key < ? AND substr(id, 1, ?) = ?"
        cursor = self._select(query, (end, len(prefix), prefix.encode()))
        with contextlib.closing(cursor):
            yield from (record for record in map(self._verified, cursor) if record is not None)

    def commit(self, added: Sequence[Record], removed: Sequence[bytes]) -> None:
        """Insert records, in order of arrival, and delete row keys, in one durable transaction.

        Raises sqlite3.Error or OSError.
        """
        if added:
            self._check_space()
            if self._log_may_have_gap:  # Deletions do not wait for this, because they free a full disk.
                self.empty_log()
        with self._writing():
            self._commit(added, removed)

    def _commit(self, added: Sequence[Record], removed: Sequence[bytes]) -> None:
        connection = self._connection
        connection.execute("BEGIN IMMEDIATE")
        keys = [(bytearray(key),) for key in removed]
        execute_bulk(connection, "DELETE FROM record WHERE key IN ({})", keys)
        if removed and self._has_places():
            execute_bulk(connection, "DELETE FROM place_v1 WHERE key IN ({})", keys)
        _insert(connection, added)
        places, last_place = assign(added, self._last_place)
        if places:
            connection.execute(_PLACES)
            rows = [(bytearray(row_key(record)), place) for record, place in places]
            execute_bulk(connection, "INSERT OR REPLACE INTO place_v1 VALUES {}", rows)
        connection.execute("COMMIT")
        self._last_place = last_place

    def clean(self, bound: bytes, on_removed: Callable[[list[bytes]], None] = lambda keys: None) -> bool:
        """Do a few milliseconds of deleting rows below `bound`, or of vacuuming. Return whether to go on.

        `on_removed` gets the keys of the rows once they are gone. Raises sqlite3.Error.
        """
        with self._writing():
            return self._clean(bound, on_removed)

    def _clean(self, bound: bytes, on_removed: Callable[[list[bytes]], None]) -> bool:
        sizes = self._first_sizes(bound)
        if sizes:
            totals = accumulate(size for _, size in sizes)
            full = (
                key for (key, _), total in zip(sizes, totals, strict=True) if total >= TRANSACTION_CHARS_MAX
            )
            last = next(full, sizes[-1][0])
            if self._has_places():
                self._connection.execute("DELETE FROM place_v1 WHERE key <= ?", (last,))
            self._connection.execute("DELETE FROM record WHERE key <= ?", (last,))
            on_removed([key for key, _ in sizes if key <= last])
            return True
        if self._pragma("freelist_count") > max(FREE_PAGES_MAX, self._pragma("page_count") // 2):
            # `execute` would take only the statement's first step, which frees one page.
            self._connection.executescript("PRAGMA incremental_vacuum(256)")
            return True
        self.empty_log()
        return False

    def _first_sizes(self, bound: bytes) -> list[tuple[bytes, int]]:
        """Return the key and the text's size for a transaction's worth of the first rows below `bound`."""
        query = "SELECT count(*) FROM (SELECT key FROM record WHERE key < ? ORDER BY key LIMIT ?)"
        (count,) = self._connection.execute(query, (bound, TRANSACTION_RECORDS_MAX)).fetchone()
        # A key that damage has raised ends that search without an error. Only the key after it shows this.
        (listed,) = self._connection.execute(_FIRST_SIZES, (count + 2,)).fetchone()
        sizes: list[tuple[bytes, int]] = []
        key = b""
        for row in (listed or "").split():
            hex_key, size = row.split(":")
            key = checked_key(bytes.fromhex(hex_key), after=key)
            sizes.append((key, int(size)))
        return sizes[:count]

    def is_log_long(self) -> bool:
        """Return whether the WAL needs `empty_log`, which waits for the end of the current read."""
        try:
            return os.path.getsize(self._log_path) > LOG_BYTES_MAX
        except OSError:  # The next commit reports a missing disk.
            return False

    def empty_log(self) -> None:
        """Truncate the WAL, which may still hold deleted texts. Takes 0.4 to 2 ms. Raises sqlite3.Error."""
        with self._writing():
            self._empty_log()
        self._log_may_have_gap = False

    def _empty_log(self) -> None:
        # SQLite would truncate an empty WAL too, and that write keeps the disk of an idle node from sleeping.
        with contextlib.suppress(OSError):
            if os.path.getsize(self._log_path) == 0:
                return
        # SQLite's own waiting needs a moment without any read, which a listing on a slow disk rarely leaves.
        # Separate attempts succeed within two reads, because a read that begins later is not in their way.
        connection, end_s = self._connection, time.monotonic() + _BUSY_MS / 1000
        connection.execute("PRAGMA busy_timeout = 0").fetchall()
        try:
            while True:
                ((is_busy, _, _),) = connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
                if not is_busy:
                    return
                if time.monotonic() > end_s:
                    error = sqlite3.OperationalError("the write-ahead log is still being read")
                    error.sqlite_errorcode = sqlite3.SQLITE_BUSY
                    raise error
                time.sleep(0.001)
        finally:
            connection.execute(f"PRAGMA busy_timeout = {_BUSY_MS}").fetchall()

    @contextlib.contextmanager
    def _writing(self) -> Generator[None]:
        """Note if the disk fails a write, so that `commit` empties the WAL before it adds records again.

        Linux keeps the pages of a failed write in its cache, and never writes them again. SQLite finds them
        valid, and appends to them. But on the disk the WAL has a gap, at which a recovery would end.

        Other errors do not count, because `empty_log` fails beside a long read.
        """
        try:
            yield
        except sqlite3.Error as error:
            if getattr(error, "sqlite_errorcode", 0) & 0xFF in (sqlite3.SQLITE_IOERR, sqlite3.SQLITE_FULL):
                self._log_may_have_gap = True
            raise

    def close(self) -> None:
        if self._open is not None:
            # A failed checkpoint loses nothing: SQLite replays the WAL at the next open.
            with contextlib.suppress(sqlite3.Error):
                self._open.close()
            self._open = None

    def _select(self, query: str, values: Sequence[bytes | int | str]) -> sqlite3.Cursor:
        try:
            return self._connection.execute(query, values)
        except UnicodeDecodeError as error:
            raise JournalDamaged("the name of a column is damaged") from error

    def _verified(self, row: tuple[bytes, ...]) -> Record | None:
        """Return None if the row is damaged. In schema version 1 it has no label."""
        try:
            key, id, raw, signature = row[:4]
            label = row[4] if len(row) > 4 else b""
            if raw and label == b"":
                return plain_record(key, id, raw, signature)
            texts = id.decode(), raw.decode(), signature.decode()
            record = Record.of(*texts, int.from_bytes(key[:8], "big"), label.decode(), self._ttl_ms)
        except ValueError, AttributeError, TypeError:  # damaged text, time stamp or type
            return None
        return record if row_key(record) == key else None

    def _check_space(self) -> None:
        """Raise OSError if new rows would eat into `RESERVE_BYTES`."""
        disk = shutil.disk_usage(self.path.parent)
        left_bytes = disk.free
        reserve_bytes = min(RESERVE_BYTES, disk.total // 8)
        if left_bytes >= reserve_bytes:
            return
        if left_bytes + self._pragma("freelist_count") * _PAGE_BYTES < reserve_bytes:
            raise OSError(
                f"only {left_bytes / 1_000_000:.1f} MB are free on the disk, and Dayfly keeps "
                f"{reserve_bytes / 1_000_000:.1f} MB free to remove expired records"
            )

    def _has_places(self) -> bool:
        query = "SELECT 1 FROM sqlite_master WHERE name = 'place_v1'"
        return bool(self._connection.execute(query).fetchall())

    def _pragma(self, name: str) -> int:
        return int(self._connection.execute(f"PRAGMA {name}").fetchone()[0])


def create_journal(path: Path, records: Iterable[Record]) -> None:
    """Write a journal and rename it to `path`. On sqlite3.Error or OSError, no partial file is left."""
    # Writing is fastest if the records are sorted by key.
    partial = partial_of(path)
    remove_partial(partial)
    try:
        os.close(create_private(partial))  # SQLite would create a file that other users can read
        _fill(partial, records)
        with partial.open("rb+") as file:
            system.flush(file.fileno())
        system.replace(partial, path)
    except BaseException:  # also after Ctrl-C
        remove_partial(partial)
        raise
    system.sync_directory(path.parent)


def batches(records: Iterable[Record], count_max: int) -> Iterator[list[Record]]:
    """Yield lists of records. A list ends at `count_max` records, or at `TRANSACTION_CHARS_MAX`."""
    batch: list[Record] = []
    chars = 0
    for record in records:
        batch.append(record)
        chars += len(record.raw)
        if len(batch) == count_max or chars >= TRANSACTION_CHARS_MAX:
            yield batch
            batch, chars = [], 0
    if batch:
        yield batch


def _fill(path: Path, records: Iterable[Record]) -> None:
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute(f"PRAGMA page_size = {_PAGE_BYTES}")
        connection.execute("PRAGMA auto_vacuum = INCREMENTAL")
        connection.execute("PRAGMA synchronous = OFF")  # the caller syncs the file at the end
        connection.execute("PRAGMA journal_mode = OFF").fetchall()
        # Otherwise a page that splits keeps copies of its texts, which a retraction would not erase.
        connection.execute("PRAGMA secure_delete = ON").fetchall()
        connection.execute(_TABLE)
        _set_version(connection, 1)
        connection.execute("BEGIN")
        for some in batches(records, TRANSACTION_RECORDS_MAX):
            _insert(connection, some)
        connection.execute("COMMIT")
        connection.execute("PRAGMA locking_mode = EXCLUSIVE").fetchall()
        connection.execute("PRAGMA journal_mode = WAL").fetchall()


def _connect(path: Path) -> sqlite3.Connection:
    # Without `mode=rw` SQLite would create an empty file if the journal is missing. `Path.as_uri` would
    # turn the server of a UNC path into an authority, which SQLite refuses.
    uri = f"file:{quote(os.fsencode(path), safe='')}?mode=rw&vfs={system.SQLITE_VFS}"
    connection = sqlite3.connect(
        uri, uri=True, isolation_level=None, check_same_thread=False, timeout=_BUSY_MS / 1000
    )
    try:
        connection.execute("PRAGMA writable_schema = ON")  # needed to read a truncated file
        connection.execute("PRAGMA journal_mode = WAL").fetchall()
        connection.execute("PRAGMA synchronous = FULL")
        connection.execute("PRAGMA fullfsync = ON")  # macOS: also empty the drive's cache
        connection.execute("PRAGMA secure_delete = ON").fetchall()
        # A statement with many rows copies the pages that it changes, by default to a temporary file.
        connection.execute("PRAGMA temp_store = MEMORY")
        connection.execute(f"PRAGMA wal_autocheckpoint = {_LOG_PAGES}").fetchall()
    except BaseException:  # also after Ctrl-C
        connection.close()
        raise
    return connection


def row_key(record: Entry) -> bytes:
    """Return the key of a record's row.

    Unlike `Record.key` of a record with its own TTL, this does not depend on `--ttl`.
    """
    return record.time_stamp.to_bytes(8, "big") + record.digest if record.cut_ms else record.key


def checked_key(key: object, after: bytes) -> bytes:
    """Return a row key that follows `after`, or raise JournalDamaged. SQLite does not check their order."""
    if not isinstance(key, bytes) or len(key) != KEY_BYTES or key <= after:
        raise JournalDamaged("the saved records are damaged: they are not in the right order")
    return key


def is_damage(error: sqlite3.Error) -> bool:
    """Return whether the file is at fault, and not a disk that is busy or full."""
    code: int = getattr(error, "sqlite_errorcode", 0)
    # The low byte is the primary result code.
    return code not in _NOT_DAMAGE and code & 0xFF not in _NOT_DAMAGE


def _set_version(connection: sqlite3.Connection, version: int) -> None:
    connection.execute(f"PRAGMA application_id = {APPLICATION_ID + version}")
    connection.execute(f"PRAGMA user_version = {version}")


def _insert(connection: sqlite3.Connection, records: Sequence[Record]) -> None:
    """Insert the records. The first extended record upgrades the schema."""
    extended = [record for record in records if isinstance(record, ExtendedRecord)]
    if extended:
        if connection.execute("PRAGMA user_version").fetchone()[0] < SCHEMA_VERSION:
            connection.execute("ALTER TABLE record ADD COLUMN label BLOB NOT NULL DEFAULT x''")
            _set_version(connection, SCHEMA_VERSION)
        records = [record for record in records if not isinstance(record, ExtendedRecord)]
    for some in statement_batches(extended):
        execute_bulk(connection, _INSERT_EXTENDED, [(*_row(r), bytearray(r.label, "utf-8")) for r in some])
    for some in statement_batches(records):
        execute_bulk(connection, _INSERT, [_row(record) for record in some])


def _row(record: Record) -> Row:
    # Binding a `str` would cache its UTF-8 form for as long as the string lives.
    return (
        bytearray(row_key(record)),
        bytearray(record.id, "utf-8"),
        bytearray(record.raw, "utf-8"),
        bytearray(record.signature, "utf-8"),
    )
