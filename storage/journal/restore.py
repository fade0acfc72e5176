"""Load the journal at startup, in the order in which its records arrived.

Each row is checked against the digest in its key. If the file is damaged, the readable records are copied to
a new journal, the old one is set aside, and peers supply the rest. They are then in order of time.

Both work in batches, so a journal may be much larger than the memory.
"""

import sqlite3
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing, suppress
from itertools import pairwise
from operator import lt

from storage.base import HolderUnreadable, IdTaken, Inserted
from storage.data_dir import DataDir, StoreUnusable
from storage.durability import JournalReport
from storage.journal.file import Ending, JournalDamaged, JournalFile, batches, create_journal, row_key
from storage.journal.named_files import NamedFiles
from storage.journal.places import ArrivalOrder
from storage.memory.store import MemoryStore
from validator import Record, key_bound
from validator.record import KEY_BYTES
from validator.series import PLAN_PREFIX

# So much of the expired records is read at the start, each with an allowance for its other fields.
LAST_EXPIRED_BYTES = 4 * 1024 * 1024
_ROW_BYTES = 400

# Rows in one batch. They take about 1 MB, and so stay in the processor's cache.
READ_ROWS = 2_000

# SQLite stops at damage. So a damaged file is read in slices of time, each from both ends, and only rows next
# to the damage are lost.
RESCUE_SLICES = 1_000

# Errors of the environment, which must not trigger a repair.
NOT_DAMAGE = (
    sqlite3.SQLITE_BUSY,
    sqlite3.SQLITE_LOCKED,
    sqlite3.SQLITE_CANTOPEN,
    sqlite3.SQLITE_NOMEM,
    sqlite3.SQLITE_FULL,
)

# Gets (rows read, total rows or 0 if unknown).
OnProgress = Callable[[int, int], None]


class Restorer:
    """Fills a store from the journal.

    Args:
        start_over: empties the store and closes its connection, before the file is replaced.

    Attributes:
        replaced: the keys of rows that lost their id to another record.
        endings: rows with a shorter TTL that has run out, or that did not fit into the store.
        files: the files that the rows name.
    """

    def __init__(
        self,
        directory: DataDir,
        store: MemoryStore,
        ttl_ms: int,
        wall_ms: int,
        progress: OnProgress,
        start_over: Callable[[], None],
    ) -> None:
        self.report = JournalReport(directory.journal)
        self.replaced: list[bytes] = []
        self.endings: list[Ending] = []
        self.files = NamedFiles()
        self._directory = directory
        self._store = store
        self._ttl_ms = ttl_ms
        self._wall_ms = wall_ms
        self._progress = progress
        self._start_over = start_over
        self._living_from = key_bound(wall_ms - ttl_ms + 1)

    def open(self) -> JournalFile:
        """Load the records, and return the journal, created or repaired if needed. Raises StoreUnusable."""
        file = JournalFile(self._directory.journal, self._ttl_ms)
        try:
            self._finish_repair()
            try:
                file.check()
                self._read_expired(file)
                self._read(file)
            except sqlite3.DatabaseError as exc:
                if getattr(exc, "sqlite_errorcode", 0) & 0xFF in NOT_DAMAGE:  # without the extended code
                    raise
                self.report.damage = str(exc)
                self._replace(file)
                self._read(file)
        except BaseException as exc:  # also after Ctrl-C
            file.close()
            if isinstance(exc, sqlite3.Error | OSError) and not isinstance(exc, StoreUnusable):
                raise StoreUnusable(f"the journal {file.path} cannot be used: {exc}") from exc
            raise
        self.report.restored = self._store.statistics().records
        return file

    def _finish_repair(self) -> None:
        """Create a missing journal, or complete an interrupted swap."""
        damage = "Dayfly was stopped while it replaced a damaged journal; the replacement is complete now"
        if not self._directory.journal.exists() and not self._directory.restored.exists():
            create_journal(self._directory.restored, ())
            damage = "the journal was missing; only its write-ahead log was found. A new journal was made"
        self.report.damaged_path = self._directory.swap(self._wall_ms)
        if self.report.damaged_path:
            self.report.damage = damage

    def _read_expired(self, file: JournalFile) -> None:
        with closing(file.records_under(PLAN_PREFIX, self._living_from)) as plans:
            self.report.expired_plans += plans
        with closing(file.records(b"", self._living_from, newest_first=True)) as rows:
            self.report.last_expired = _first_within(rows, LAST_EXPIRED_BYTES)[::-1]

    def _read(self, file: JournalFile) -> None:
        """Restore the records of the journal. Raises sqlite3.DatabaseError if it is damaged."""
        self.report.expired, total = file.count(self._living_from)
        self._progress(0, total)
        done = 0
        last = self._living_from
        order = ArrivalOrder(lambda keys: _intact(file.lookup(keys)))
        with closing(file.records(last)) as rows:
            for records in batches(_intact(rows), READ_ROWS):
                keys = [last, *map(row_key, records)]
                if not all(map(lt, keys, keys[1:])):  # SQLite does not notice misplaced pages
                    raise JournalDamaged("the saved records are damaged: they are not in the right order")
                due = order.take(records, file.places(keys[1:]))
                for batch in (due,) if isinstance(due, list) else batches(due, READ_ROWS):
                    self._offer(batch)
                done, last = done + len(records), keys[-1]
                self._progress(done, total)
        if done != total:  # A damaged key can make the range begin late or end early.
            raise JournalDamaged(f"the saved records are damaged: {done} were found instead of {total}")
        for batch in batches(order.rest(), READ_ROWS):
            self._offer(batch)
        self._name_files(file)
        file.continue_order()

    def _name_files(self, file: JournalFile) -> None:
        self.files = NamedFiles()
        with closing(file.file_records()) as records:
            for record in records:
                self.files.add(row_key(record), record)

    def _offer(self, records: list[Record]) -> None:
        """Add restored records to the store.

        The rows are younger than the default TTL, so only a shorter one can have run out.
        """
        over = [record for record in records if record.cut_ms and self._is_over(record)]
        if over:
            self.endings += [Ending.of(record, self._ttl_ms) for record in over]
            self.report.expired_plans += filter(_is_plan, over)
            self.report.expired += len(over)
            records = [record for record in records if not self._is_over(record)]
        for record, result in zip(records, self._store.add_many(records, self._wall_ms), strict=True):
            if isinstance(result, Inserted):
                continue
            if isinstance(result, IdTaken):
                self.replaced.append(row_key(record))
            elif isinstance(result, HolderUnreadable):
                raise JournalDamaged(str(result))
            else:
                self.report.left_out += 1
                self.report.expired_plans += filter(_is_plan, (record,))
                if record.cut_ms:
                    self.endings.append(Ending.of(record, self._ttl_ms))

    def _is_over(self, record: Record) -> bool:
        return record.ends_at(self._ttl_ms) <= self._wall_ms

    def _rescue(self, file: JournalFile) -> Generator[Record]:
        """Yield the live records that can still be read, most of them several times."""
        try:
            list(file.records(b"", b""))
        except sqlite3.DatabaseError:  # SQLite can read nothing at all.
            return
        oldest_ms = self._wall_ms - self._ttl_ms + 1
        bounds = [key_bound(oldest_ms + self._ttl_ms * n // RESCUE_SLICES) for n in range(RESCUE_SLICES)]
        # One pass from the start also reaches rows that a search misses because a page above them is damaged.
        # Its bounds lie beyond every key, even a damaged one.
        yield from self._readable(file.records(b"", b"\xff" * (KEY_BYTES + 1)))
        done = 0
        for begin, end in pairwise([*bounds, b"\xff"]):
            for record in self._readable(file.records(begin, end)):
                done += 1
                yield record
            # A damaged row can hide the rows after it.
            yield from self._readable(file.records(begin, end, newest_first=True))
            self._progress(done, 0)

    def _readable(self, rows: Generator[Record | None]) -> Iterator[Record]:
        with suppress(sqlite3.DatabaseError), closing(rows):
            for record in filter(None, rows):
                if not self._is_over(record):
                    yield record
                elif _is_plan(record):
                    self.report.expired_plans.append(record)

    def _replace(self, file: JournalFile) -> None:
        """Swap in a new journal with the readable records, and forget what was loaded from the old one."""
        self._start_over()
        try:
            with closing(self._rescue(file)) as records:
                create_journal(self._directory.restored, records)
        except (sqlite3.Error, OSError) as exc:
            raise StoreUnusable(
                f"the journal {file.path} is damaged ({self.report.damage}), and a new one "
                f"cannot be written in its folder: {exc}. "
                f"The new one needs up to {file.path.stat().st_size // 1_000_000 + 1} MB"
            ) from exc
        file.close()
        self.report.damaged_path = self._directory.swap(self._wall_ms)
        self.report.left_out = 0
        self.replaced.clear()
        self.endings.clear()


def _intact(rows: Generator[Record | None]) -> Iterator[Record]:
    with closing(rows):
        for record in rows:
            if record is None:
                raise JournalDamaged("a saved record is damaged: it does not match its SHA-256")
            yield record


def _first_within(rows: Iterable[Record | None], room: int) -> list[Record]:
    """Return the first undamaged records that fit into so many bytes."""
    records: list[Record] = []
    for record in filter(None, rows):
        room -= len(record.raw) + _ROW_BYTES
        if room < 0:
            break
        records.append(record)
    return records


def _is_plan(record: Record) -> bool:
    return record.id.startswith(PLAN_PREFIX)
