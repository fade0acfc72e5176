"""Load the journal at startup, in the order in which its records arrived.

Each row is checked against the digest in its key. If the file is damaged, the readable records are copied to
a new journal, the old one is set aside, and peers supply the rest. They are then in order of time.
"""

import sqlite3
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from itertools import islice, pairwise
from operator import lt

from storage.base import IdTaken, StoreFull
from storage.data_dir import DataDir, StoreUnusable
from storage.durability import JournalReport
from storage.journal.file import Ending, JournalDamaged, JournalFile, create_journal, row_key
from storage.journal.named_files import NamedFiles
from storage.journal.places import ArrivalOrder
from storage.memory.store import MemoryStore
from validator import Record, key_bound
from validator.series import PLAN_PREFIX

# So much of the expired records is read at the start, each with an allowance for its other fields.
LAST_EXPIRED_BYTES = 4 * 1024 * 1024
_ROW_BYTES = 400

# Rows between progress reports, about 0.1 s.
READ_ROWS = 10_000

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

    Attributes:
        replaced: rows that lost their id to another record.
        over: records whose own, shorter TTL has run out.
        left_out: rows with a shorter TTL that did not fit into the store.
        files: the files that the rows name.
    """

    def __init__(
        self, directory: DataDir, store: MemoryStore, ttl_ms: int, wall_ms: int, progress: OnProgress
    ) -> None:
        self.report = JournalReport(directory.journal)
        self.replaced: list[Record] = []
        self.over: list[Record] = []
        self.left_out: list[Ending] = []
        self.files = NamedFiles()
        self._directory = directory
        self._store = store
        self._ttl_ms = ttl_ms
        self._wall_ms = wall_ms
        self._progress = progress

    def open(self) -> JournalFile:
        """Load the records, and return the journal, created or repaired if needed. Raises StoreUnusable."""
        file = JournalFile(self._directory.journal, self._ttl_ms)
        try:
            self._finish_repair()
            try:
                self._read(file)
            except sqlite3.DatabaseError as exc:
                if getattr(exc, "sqlite_errorcode", 0) & 0xFF in NOT_DAMAGE:  # without the extended code
                    raise
                self.report.damage = str(exc)
                self._rescue(file)
                file.close()
                self._replace()
                file.check()  # opens the new file and so locks it
                self._name_files(file)
                file.continue_order()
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

    def _read(self, file: JournalFile) -> None:
        """Restore the records of the journal.

        Raises sqlite3.DatabaseError if the journal is damaged or cannot be opened.
        """
        file.check()
        living_from = key_bound(self._wall_ms - self._ttl_ms + 1)
        self.report.expired, total = file.count(living_from)
        self._progress(0, total)
        with closing(file.records_under(PLAN_PREFIX, living_from)) as plans:
            self.report.expired_plans += plans
        with closing(file.records(b"", living_from, newest_first=True)) as rows:
            self.report.last_expired = _first_within(rows, LAST_EXPIRED_BYTES)[::-1]
        done = 0
        last = living_from
        order = ArrivalOrder()
        with closing(file.records(living_from)) as rows:
            while some := list(islice(rows, READ_ROWS)):
                records = [record for record in some if record is not None]
                keys = [last, *map(row_key, records)]
                if len(records) < len(some):
                    raise JournalDamaged("a saved record is damaged: it does not match its SHA-256")
                if not all(map(lt, keys, keys[1:])):  # SQLite does not notice misplaced pages
                    raise JournalDamaged("the saved records are damaged: they are not in the right order")
                self._offer(order.take(records, file.places(keys[1:])))
                done, last = done + len(some), keys[-1]
                self._progress(done, total)
        self._offer(order.rest())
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
            self.over += over
            self.report.expired_plans += filter(_is_plan, over)
            self.report.expired += len(over)
            records = [record for record in records if not self._is_over(record)]
        for record, result in zip(records, self._store.add_many(records, self._wall_ms), strict=True):
            if isinstance(result, IdTaken):
                self.replaced.append(record)
            elif isinstance(result, StoreFull):
                self.report.left_out += 1
                self.report.expired_plans += filter(_is_plan, (record,))
                if record.cut_ms:
                    self.left_out.append(Ending.of(record, self._ttl_ms))

    def _is_over(self, record: Record) -> bool:
        return record.ends_at(self._ttl_ms) <= self._wall_ms

    def _rescue(self, file: JournalFile) -> None:
        oldest_ms = self._wall_ms - self._ttl_ms + 1
        bounds = [key_bound(oldest_ms + self._ttl_ms * n // RESCUE_SLICES) for n in range(RESCUE_SLICES)]
        left_out = set[bytes]()
        with suppress(sqlite3.DatabaseError):
            list(file.records(b"", b""))  # fails if SQLite can read nothing at all
            for begin, end in pairwise([*bounds, b"\xff"]):
                # Read in both directions, because a damaged row can hide the rows after it.
                for newest_first in (False, True):
                    with suppress(sqlite3.DatabaseError):
                        for record in file.records(begin, end, newest_first):
                            # A page in a wrong place can also bring expired records.
                            if record is None or self._is_over(record):
                                self.report.expired_plans += filter(_is_plan, filter(None, (record,)))
                                continue
                            if isinstance(self._store.add_many([record], self._wall_ms)[0], StoreFull):
                                left_out.add(record.digest)
                self._progress(self._store.statistics().records, 0)
        if left_out:
            self.report.damage += (
                f"; {len(left_out)} more records could be read but exceed the limits of the store, so "
                "only the damaged file has them"
            )

    def _replace(self) -> None:
        """Swap in a new journal with the records that are now in memory."""
        held = self._store.statistics()
        try:
            create_journal(self._directory.restored, self._store.page(b"", self._wall_ms, held.records))
        except (sqlite3.Error, OSError) as exc:
            raise StoreUnusable(
                f"the journal {self._directory.journal} is damaged ({self.report.damage}), and a new one "
                f"cannot be written in its folder: {exc}. "
                f"The new one needs up to {held.bytes * 2 // 1_000_000 + 1} MB"
            ) from exc
        self.report.damaged_path = self._directory.swap(self._wall_ms)
        self.report.expired = self.report.left_out = 0
        self.replaced.clear()
        self.over.clear()
        self.left_out.clear()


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
