"""Load the journal at startup, in the order in which its records arrived.

Each row is checked against the digest in its key, and a bad row costs only its record. If SQLite's structure,
the order of the keys or the count of the rows is broken, the readable records are copied to a new journal, in
order of time, and the old one is set aside. `Loss` notes what is missing, and peers supply it. SQLite
finds some pages only through others, so one damaged page can cost more than its own records.

Loading and copying work in batches, so a journal may be much larger than the memory.
"""

import sqlite3
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing, suppress
from itertools import islice, pairwise
from pathlib import Path

from storage.base import HolderUnreadable, IdTaken, Inserted
from storage.data_dir import LOG_SUFFIX, DataDir, StoreUnusable
from storage.durability import JournalReport
from storage.journal.file import (
    Ending,
    JournalDamaged,
    JournalFile,
    batches,
    checked_key,
    create_journal,
    is_damage,
    row_key,
)
from storage.journal.loss import Loss
from storage.journal.named_files import NamedFiles
from storage.journal.places import ArrivalOrder
from storage.journal.working import reporting_work
from storage.memory.store import MemoryStore
from storage.sums import TIME_BYTES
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

# Gets (rows done, total rows or 0 if unknown). A count repeats while rows are read but must wait. During a
# long statement of SQLite, another thread calls it with (0, 0).
OnProgress = Callable[[int, int], None]


class Restorer:
    """Fills a store from the journal.

    Args:
        start_over: empties the store and closes its connection, before the file is replaced.

    Attributes:
        replaced: the keys of rows to delete, because they are bad or have lost their id to another record.
        successors: records whose id is taken only because the clock is behind.
        endings: rows with a shorter TTL that has run out, or that did not fit into the store.
        files: the files that the rows name.
    """

    def __init__(
        self,
        directory: DataDir,
        store: MemoryStore,
        loss: Loss,
        ttl_ms: int,
        wall_ms: int,
        progress: OnProgress,
        start_over: Callable[[], None],
    ) -> None:
        self.report = JournalReport(directory.journal)
        self.replaced: list[bytes] = []
        self.successors: list[Record] = []
        self.endings: list[Ending] = []
        self.files = NamedFiles()
        self._directory = directory
        self._store = store
        self._loss = loss
        self._bad_rows: dict[bytes, int] = {}  # by row key, the latest time stamp that it can have had
        self._latest_ms = wall_ms  # the newest time stamp, if the clock is behind that
        self._ttl_ms = ttl_ms
        self._wall_ms = wall_ms
        self._progress = progress
        self._on_work = lambda: progress(0, 0)
        self._start_over = start_over
        self._living_from = key_bound(wall_ms - ttl_ms + 1)

    def open(self) -> JournalFile:
        """Load the records, and return the journal, created or repaired if needed. Raises StoreUnusable."""
        file = JournalFile(self._directory.journal, self._ttl_ms)
        try:
            self._finish_repair()
            try:
                with reporting_work(self._on_work):
                    file.check()
                    self._read_expired(file)
                self._read(file)
            except sqlite3.DatabaseError as exc:
                if not is_damage(exc):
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
        if self._directory.restored.exists():
            self._swap()
        if self.report.damaged_path:
            self.report.damage = damage

    def _read_expired(self, file: JournalFile) -> None:
        with closing(file.records_under(PLAN_PREFIX, self._living_from)) as plans:
            self.report.expired_plans += plans
        with closing(file.records(b"", self._living_from, newest_first=True)) as rows:
            self.report.last_expired = _first_within(rows, LAST_EXPIRED_BYTES)[::-1]

    def _read(self, file: JournalFile) -> None:
        """Restore the records of the journal. Raises sqlite3.DatabaseError if it is damaged."""
        with reporting_work(self._on_work):
            self.report.expired, total = file.count(self._living_from)
            file.check_order(self.report.expired + 1)
        self._progress(0, total)
        found = 0
        offered = 0
        order = ArrivalOrder(lambda keys: _intact(file.lookup(keys)))

        def offer(due: Iterable[Record]) -> None:
            nonlocal offered
            for batch in batches(due, READ_ROWS):
                self._offer(batch)
                offered += len(batch)
                self._progress(offered, total)

        with closing(self._live_records(file)) as live:
            for records in batches(live, READ_ROWS):
                found += len(records)
                offer(order.take(records, file.places(list(map(row_key, records)))))
                self._progress(offered, total)  # After a copy, nearly all rows wait for the end of this pass.
        found += len(self._bad_rows)
        if found != total:  # A damaged key can make the range begin late or end early.
            raise JournalDamaged(f"the saved records are damaged: {found} were found instead of {total}")
        offer(order.rest())
        with reporting_work(self._on_work):
            self._name_files(file)
            file.continue_order(key_bound(self._latest_ms + 1))
        self._note_bad_rows(file)

    def _live_records(self, file: JournalFile) -> Generator[Record]:
        """Yield the intact records, and collect the bad rows. Raises sqlite3.DatabaseError."""
        last = self._living_from
        # The time in a bad row's key may be wrong, so the next intact record bounds it.
        undated: list[bytes] = []
        newest = None
        with closing(file.rows(last)) as rows:
            for key, record in rows:
                last = checked_key(key, last)
                if record is None:
                    undated.append(last)
                    continue
                while undated:
                    self._bad_rows[undated.pop()] = record.time_stamp
                newest = record
                yield record
        if newest is not None:
            self._latest_ms = max(self._latest_ms, newest.time_stamp)
        self._bad_rows |= dict.fromkeys(undated, self._latest_ms)

    def _note_bad_rows(self, file: JournalFile) -> None:
        """Add the bad rows to the loss, and have them deleted: no retraction could find their texts."""
        keys = list(self._bad_rows)
        # Damage to the time in the first live key can make it the last of the expired ones.
        with closing(file.rows(b"", self._living_from, newest_first=True)) as rows:
            for key, record in islice(rows, 1):
                if record is None:
                    keys.append(checked_key(key, b""))
                    self._loss.add_unknown(self._latest_ms + self._ttl_ms)
        for key, stamp_ms in self._bad_rows.items():
            self._loss.add(key[TIME_BYTES:], stamp_ms + self._ttl_ms)
        self.replaced += keys
        if keys:
            self.report.damage = f"saved records that do not match their SHA-256: {len(keys)}"

    def _swap(self) -> None:
        """Put the new journal in place. If it replaces anything, first note that records may be lost."""
        journal = self._directory.journal
        if journal.exists() or Path(f"{journal}{LOG_SUFFIX}").exists():
            self._loss.add_unknown(self._latest_ms + self._ttl_ms)
            self._loss.save()
        self.report.damaged_path = self._directory.swap(self._wall_ms)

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
                if record.time_stamp >= result.holder.ends_at(self._ttl_ms):
                    self.successors.append(record)
                else:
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
        for batch in batches(self._readable(file.records(b"", b"\xff" * (KEY_BYTES + 1))), READ_ROWS):
            yield from batch
            self._progress(0, 0)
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
                    self._latest_ms = max(self._latest_ms, record.time_stamp)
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
        self._swap()
        self.report.left_out = 0
        self._bad_rows.clear()
        self.successors.clear()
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
