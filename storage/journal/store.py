"""A `MemoryStore` that mirrors its changes to the journal, and evicts the records that are saved there.

Insertion never waits for the disk: a thread writes behind it, and a post is acknowledged when `durable_seq`
reaches its `commit_number`. While the disk fails, reads go on, clients are refused, and records from peers
are accepted until the write queue is full.

Some records may wait for a later commit (see `validator.special`). Every other change is written at once.

Expired rows are deleted by key range, after a grace for a wrong clock (see `Grace`). Rows with their own TTL,
and those of files, are deleted by key.

Beyond `StoreLimits.memory_bytes`, the earliest arrivals are evicted, and `Rows` reads them back. Invariants:

1. Only a durable record is evicted, and the row of a live record is deleted only after its stub.
2. What alarms, retractions and files depend on is pinned (see `Tables`), so they need no readable disk.
3. A record with a damaged row leaves the store, and `loss` has it until anti-entropy has fetched it again.
"""

import heapq
import time
from collections import deque
from collections.abc import Generator, Mapping, Sequence
from contextlib import contextmanager, suppress

from storage.base import IdTaken, RestoreListener, StoreFull, StoreLimits, StoreUnreadable
from storage.data_dir import JOURNAL_LOSS_NAME, DataDir
from storage.durability import Durability, JournalReport
from storage.journal.file import Ending, JournalFile, row_key
from storage.journal.grace import CLEAN_AFTER_S, Grace
from storage.journal.loss import Loss
from storage.journal.restore import READ_ROWS, OnProgress, Restorer
from storage.journal.rows import Rows
from storage.journal.writer import JournalWriter
from storage.memory.store import SLICE_STUBS_MAX, MemoryStore
from storage.memory.stubs import Stub
from storage.memory.tables import RECORD_OVERHEAD_BYTES, Entry
from validator import Record, key_bound
from validator.manifest import FILE_TYPE
from validator.special import own_may_wait, relayed_may_wait

# Rows whose grace is over that one `expire` hands to the writer (about 15 ms).
RELEASE_ROWS_MAX = 10_000

# Between deletions by range, each of which costs a sync.
CLEAN_EVERY_S = 60.0

# The cache of evicted records gets this fraction of the memory, and the recent records get the rest.
CACHE_PARTS = 16

# An eviction frees this fraction more than it must, so that single posts share its fixed cost.
SLACK_PARTS = 64

# After a slice has run out of time, the next one gets so many stubs more than that one has read.
SPARE_STUBS = 8


class JournalBehind(StoreFull):
    """The write queue is full."""

    def __init__(self, writer: JournalWriter) -> None:
        super().__init__("journal", writer.waiting)
        why = writer.trouble or "the disk is too slow; try again soon"
        self.args = (f"no more records fit: {writer.waiting} wait to be written to the journal: {why}",)


class JournalStore(MemoryStore):
    """The constructor loads the journal.

    Attributes:
        damaged_total: the live records that were dropped since the start, because their rows were damaged.

    Raises:
        StoreUnusable: the journal cannot be used.
        ValueError: `ttl_ms` is less than 1.
    """

    def __init__(
        self,
        ttl_ms: int,
        limits: StoreLimits | None,
        directory: DataDir,
        wall_ms: int,
        progress: OnProgress = lambda done, total: None,
        listener: RestoreListener | None = None,
    ) -> None:
        self._directory = directory
        self._progress = progress
        self._listener = listener  # only while the journal is read
        self._writer: JournalWriter | None = None  # no writer while the journal is read
        self._replaced: list[bytes] = []  # row keys
        self._lost: list[Stub] = []  # removed unread, but not yet returned by `take_lost`
        self.loss = Loss(directory.path / JOURNAL_LOSS_NAME, until_ms=wall_ms + ttl_ms)
        self.damaged_total = 0
        self._swept_ms = wall_ms  # the time of the latest `expire`
        self._reading = JournalFile(directory.journal, ttl_ms)
        # A heap of the rows that wait for the end of a grace. Only records from before the start or before a
        # jump of the clock get here, so it grows with the load only while the clock is in dispute.
        self._over: list[Ending] = []
        self._from_peer = False
        self._grace = Grace(time.monotonic(), wall_ms)
        self._clean_at_s = time.monotonic() + CLEAN_AFTER_S
        try:
            super().__init__(ttl_ms, limits)
            restorer = Restorer(directory, self, self.loss, ttl_ms, wall_ms, self._on_progress, self._clear)
            with self.restoring():
                file = restorer.open()  # about ten seconds for a million records
        except BaseException:  # also after Ctrl-C
            self._reading.close()
            directory.release()
            raise
        self._listener = None
        self._tables.evicts_at_once = False
        self.report: JournalReport = restorer.report
        # These rows are not in the store, but a tombstone must erase their texts all the same.
        self._unloaded: dict[str, list[bytes]] = {}  # row keys by id
        for record in (*self.report.expired_plans, *restorer.successors):
            if not record.is_tombstone:
                self._unloaded.setdefault(record.id, []).append(row_key(record))
        self._successors = deque(sorted(restorer.successors, key=row_key))
        self._writer = JournalWriter(
            file,
            durable_seq=self._tables.seq,
            files=restorer.files,
            close_reader=self.rows.close,
            loss=self.loss,
        )
        self._writer.remove(restorer.replaced + self._replaced)
        self._replaced.clear()
        self._over += restorer.endings
        self._over += [Ending.of(record, ttl_ms) for record in restorer.successors if record.cut_ms]
        heapq.heapify(self._over)

    @property
    def trouble(self) -> str:
        return self.writer.trouble

    @property
    def read_error(self) -> str:
        """Why a reader or the cleaner cannot get at some rows, or ""."""
        return self.rows.trouble or self.writer.clean_error

    @property
    def durability(self) -> Durability:
        return self

    @property
    def writer(self) -> JournalWriter:
        assert self._writer is not None  # `__init__` always sets it
        return self._writer

    def commit_number(self, record: Record) -> int:
        seq = self._tables.ids_like(record.id).get(record.id, 0)
        return seq if seq > self.writer.durable_seq else 0

    @contextmanager
    def from_peer(self) -> Generator[None]:
        """Mark the records that are added in this block as copies, for which no client waits."""
        self._from_peer = True
        try:
            yield
        finally:
            self._from_peer = False

    def expire(self, wall_ms: int, count_max: int, bytes_max: int | None = None) -> list[Record]:
        self._swept_ms = wall_ms
        expired = super().expire(wall_ms, count_max, bytes_max)
        now_s = time.monotonic()
        self._grace.read(now_s, wall_ms)
        self._remove_ended(expired, wall_ms)
        self.loss.shrink_note(self.writer.durable_seq, self._grace.sure_ms)
        self.writer.save_loss()
        if now_s >= self._clean_at_s and len(expired) < count_max and not self._any_expired(wall_ms):
            self._clean_at_s = now_s + CLEAN_EVERY_S
            self.writer.remove_expired(key_bound(self._grace.sure_ms - self._ttl_ms + 1))
        return expired

    def discard_tombstone(self, tombstone: Record) -> None:
        super().discard_tombstone(tombstone)
        self.writer.remove([row_key(tombstone)])

    def evict(self) -> int:
        """Evict a few saved records if the store is above its memory, and return how many.

        Insertions do this too, but cannot evict what is saved only after the last of them.
        """
        if self._tables.recent_bytes <= self._recent_bytes_max:
            return 0
        durable_seq = self._tables.seq if self._writer is None else self._writer.durable_seq
        bytes_left = self._recent_bytes_max - self._recent_bytes_max // SLACK_PARTS
        return self._tables.evict(durable_seq, bytes_left)

    def take_lost(self) -> list[Stub]:
        """Return, only once, the records that were removed without being read."""
        lost, self._lost = self._lost, []
        return lost

    def damaged(self, wall_ms: int) -> list[bytes]:
        """Return the digests of the live records that were dropped as damaged, and have not returned."""
        return self.loss.missing(wall_ms)

    def take_successors(self, wall_ms: int) -> list[Record]:
        """Return, only once, the `Restorer.successors` whose time has come. Their ids are free by now."""
        due: list[Record] = []
        while self._successors and self._successors[0].time_stamp <= wall_ms:
            record = self._successors.popleft()
            if record.id in self._unloaded:  # Otherwise it was retracted.
                due.append(record)
        return due

    def doubt_clock(self) -> None:
        self._grace.prolong(time.monotonic())

    def read_saved(self, after: Record | None, wall_ms: int, count_max: int) -> list[Record]:
        begin = key_bound(wall_ms - self._ttl_ms + 1)
        if after is not None:
            begin = max(begin, row_key(after) + b"\0")
        return self.writer.read(begin, count_max)

    def close(self) -> None:
        """Flush the queue and unlock the directory. Raises OSError if records could not be written."""
        lost = self.writer.close()
        self.loss.shrink_note(self.writer.durable_seq, self._grace.sure_ms)
        with suppress(OSError):  # The next start then tells of more than is lost.
            self.loss.save()
        self._directory.release()
        if lost:
            raise OSError(f"{lost} records could not be saved: {self.writer.trouble}")

    def _on_progress(self, done: int, total: int) -> None:
        """Make a start faster: evict rows at once as long as the later ones will fill the memory anyway."""
        will_fill = (total - done - READ_ROWS) * RECORD_OVERHEAD_BYTES > self._recent_bytes_max
        self._tables.evicts_at_once = will_fill and not self._tables.recent_bytes
        self._progress(done, total)

    def _remove_ended(self, expired: list[Record], wall_ms: int) -> None:
        """Delete by key what cannot wait for the deletion by range.

        Rows with a short TTL lie scattered among live ones, and a blob is kept until its row is gone.
        """
        due: list[Ending] = []
        while self._over and self._over[0].end_ms <= self._grace.sure_ms and len(due) < RELEASE_ROWS_MAX:
            due.append(heapq.heappop(self._over))
        for record in expired:
            if record.cut_ms or FILE_TYPE in record.label:
                ending = Ending.of(record, self._ttl_ms)
                is_steady = record.time_stamp >= self._grace.steady_from_ms and not self._grace.is_held
                if ending.end_ms <= (wall_ms if is_steady else self._grace.sure_ms):
                    due.append(ending)
                else:
                    heapq.heappush(self._over, ending)
        if due:
            self.writer.remove_ended(due)

    # --- called by MemoryStore --------------------------------------------------------------------------

    def _clear(self) -> None:
        super()._clear()
        if self._listener is not None:
            self._listener.clear()
        self._reading.close()
        self._replaced.clear()
        cache_bytes = self._limits.memory_bytes // CACHE_PARTS
        self._recent_bytes_max = self._limits.memory_bytes - cache_bytes
        self.rows = Rows(self._reading, cache_bytes)

    def _load(self, entries: list[Entry], is_slice: bool) -> list[Record | None]:
        if not self._tables.stubs.count:
            return super()._load(entries, is_slice)
        records = self.rows.load(entries, is_slice)
        # On a slow core, unpacking `SLICE_STUBS_MAX` stubs takes longer than the few rows that a slice reads.
        if len(records) < len(entries):
            stubs_read = sum(isinstance(entry, Stub) for entry in entries[: len(records)])
            self._slice_stubs = min(stubs_read + SPARE_STUBS, SLICE_STUBS_MAX)
        elif is_slice:
            self._slice_stubs = min(self._slice_stubs * 5 // 4, SLICE_STUBS_MAX)
        if not all(records):
            for entry, record in zip(entries, records, strict=False):
                if record is None and isinstance(entry, Stub) and self.has(entry.digest):
                    self._drop_damaged(entry)
        return records

    def _load_page(self, keys: list[bytes], bytes_max: int | None) -> Sequence[Record | None]:
        is_evicted = isinstance(self._tables.by_digest(keys[0][8:]), Stub)
        if is_evicted and (records := self.rows.scan(keys, bytes_max)):
            return records
        return super()._load_page(keys, bytes_max)

    def _drop_damaged(self, stub: Stub) -> None:
        self._remove_unread(stub)
        if self._is_expired(stub, self._swept_ms):  # Its row may have been deleted for that reason.
            return
        self.damaged_total += 1
        self.loss.add(stub.digest, stub.ends_at(self._ttl_ms), stub.id_hash)
        if self._writer is not None:  # A retraction could no longer find what is left of the text.
            self._writer.remove([row_key(stub)])

    def _remove_unread(self, stub: Stub) -> None:
        super()._remove_unread(stub)
        self._lost.append(stub)
        if stub.cut_ms:
            heapq.heappush(self._over, Ending.of(stub, self._ttl_ms))

    def _remove(self, entry: Entry) -> None:
        if self._tables.stubs.count:
            self.rows.forget(entry.key)
        super()._remove(entry)

    def _resolve_conflict(self, record: Record, wall_ms: int, first_stays: bool) -> IdTaken | Record | None:
        try:
            return super()._resolve_conflict(record, wall_ms, first_stays)
        except StoreUnreadable:
            if first_stays or not record.is_tombstone or self._is_restoring:
                raise
        # A tombstone beats any text. If it were refused, the text would be served once the disk works again.
        for entry in self._tables.by_id(record.id):
            if isinstance(entry, Stub):
                self._drop_damaged(entry)
        return super()._resolve_conflict(record, wall_ms, first_stays)

    def _capacity_left(self) -> tuple[int, int]:
        records_left, bytes_left = super()._capacity_left()
        if self._writer is None:
            return records_left, bytes_left
        queue_records, queue_chars = self._writer.space  # a text has at least as many bytes as characters
        return min(records_left, queue_records), min(bytes_left, queue_chars)

    def _ensure_capacity(self, record: Record, loser: Record | None, wall_ms: int) -> None:
        if self._writer is not None:
            records_left, chars_left = self._writer.space
            if records_left < 1 or chars_left < len(record.raw):
                raise JournalBehind(self._writer)
        super()._ensure_capacity(record, loser, wall_ms)
        if loser is not None:
            self._replaced.append(row_key(loser))
            if self._listener is not None:
                self._listener.discard(loser)

    def _insert(self, run: Mapping[int, Record], run_bytes: int) -> None:
        super()._insert(run, run_bytes)
        if self._listener is not None:
            self._listener.add(run)
        if self._writer is not None and run:
            may_wait = relayed_may_wait if self._from_peer else own_may_wait
            self._writer.add(run, defer=all(map(may_wait, run.values())))
            if self._unloaded:
                ids = [r.id for r in run.values() if r.is_tombstone and r.id in self._unloaded]
                if ids:
                    self._writer.remove([key for id in ids for key in self._unloaded.pop(id)])
            # Remove old records only after the new one is written. Otherwise a crash between the two would
            # lose both.
            if self._replaced:
                self._writer.remove(self._replaced)
                self._replaced.clear()
        self.loss.on_stored(run.values(), self._tables.seq)
        # To evict more than was inserted works off a backlog, without a long stall after a slow commit.
        count = 2 * len(run)
        while (count > 0 or self._is_restoring) and (evicted := self.evict()):
            count -= evicted
