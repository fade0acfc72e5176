"""A `MemoryStore` that mirrors its changes to the journal.

Insertion never waits for the disk: a thread writes behind it, and a post is acknowledged when `durable_seq`
reaches its `commit_number`. While the disk fails, reads go on, clients are refused, and records from peers
are accepted until the write queue is full.

A peer's record (see `_may_wait`), the copy of a plan and the start of a run may wait for a later commit.
Every other change is written at once.

Expired rows are deleted by key range, after a grace for a wrong clock (see `Grace`). Rows with their own TTL,
and those of files, are deleted by key.
"""

import heapq
import time
from collections.abc import Generator, Mapping
from contextlib import contextmanager

from storage.base import StoreFull, StoreLimits
from storage.data_dir import DataDir
from storage.durability import Durability, JournalReport
from storage.journal.file import Ending, row_key
from storage.journal.grace import CLEAN_AFTER_S, Grace
from storage.journal.restore import OnProgress, Restorer
from storage.journal.writer import JournalWriter
from storage.memory.store import MemoryStore
from validator import Record, key_bound
from validator.manifest import FILE_TYPE
from validator.series import PLAN_PREFIX, START_PREFIX

# Rows whose grace is over that one `expire` hands to the writer (about 15 ms).
RELEASE_ROWS_MAX = 10_000

# Between deletions by range, each of which costs a sync.
CLEAN_EVERY_S = 60.0


class JournalBehind(StoreFull):
    """The write queue is full."""

    def __init__(self, writer: JournalWriter) -> None:
        super().__init__("journal", writer.waiting)
        why = writer.trouble or "the disk is too slow; try again soon"
        self.args = (f"no more records fit: {writer.waiting} wait to be written to the journal: {why}",)


class JournalStore(MemoryStore):
    """The constructor loads the journal.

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
    ) -> None:
        self._directory = directory
        self._writer: JournalWriter | None = None  # no writer while the journal is read
        self._replaced: list[Record] = []
        self._from_peer = False
        self._grace = Grace(time.monotonic(), wall_ms)
        self._clean_at_s = time.monotonic() + CLEAN_AFTER_S
        try:
            super().__init__(ttl_ms, limits)
            restorer = Restorer(directory, self, ttl_ms, wall_ms, progress)
            with self.restoring():
                file = restorer.open()  # about ten seconds for a million records
        except BaseException:  # also after Ctrl-C
            directory.release()
            raise
        self.report: JournalReport = restorer.report
        # These rows are not in the store, but a tombstone must erase their texts all the same.
        self._unloaded = {plan.id: row_key(plan) for plan in self.report.expired_plans if plan.raw}
        self._writer = JournalWriter(file, durable_seq=self._seq, files=restorer.files)
        self._writer.remove([row_key(record) for record in (*restorer.replaced, *self._replaced)])
        self._replaced.clear()
        # A heap of the rows that wait for the end of a grace. Only records from before the start or before a
        # jump of the clock get here, so it grows with the load only while the clock is in dispute.
        self._over = [Ending.of(record, ttl_ms) for record in restorer.over] + restorer.left_out
        heapq.heapify(self._over)

    @property
    def trouble(self) -> str:
        return self.writer.trouble

    @property
    def durability(self) -> Durability:
        return self

    @property
    def writer(self) -> JournalWriter:
        assert self._writer is not None  # `__init__` always sets it
        return self._writer

    def commit_number(self, record: Record) -> int:
        seq = self._ids(record.id).get(record.id, 0)
        return seq if seq > self.writer.durable_seq else 0

    @contextmanager
    def from_peer(self) -> Generator[None]:
        """Mark the records that are added in this block as copies, for which no client waits."""
        self._from_peer = True
        try:
            yield
        finally:
            self._from_peer = False

    def expire(self, wall_ms: int, count_max: int) -> list[Record]:
        expired = super().expire(wall_ms, count_max)
        now_s = time.monotonic()
        self._grace.read(now_s, wall_ms)
        self._remove_ended(expired, wall_ms)
        if now_s >= self._clean_at_s and len(expired) < count_max:  # nothing is left to expire in memory
            self._clean_at_s = now_s + CLEAN_EVERY_S
            self.writer.remove_expired(key_bound(self._grace.sure_ms - self._ttl_ms + 1))
        return expired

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
        self._directory.release()
        if lost:
            raise OSError(f"{lost} records could not be saved: {self.writer.trouble}")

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
            self._replaced.append(loser)

    def _insert(self, run: Mapping[int, Record], run_bytes: int) -> None:
        super()._insert(run, run_bytes)
        if self._writer is not None and run:
            may_wait = _may_wait if self._from_peer else _own_may_wait
            self._writer.add(run, defer=all(map(may_wait, run.values())))
            if self._unloaded:
                ids = [r.id for r in run.values() if r.is_tombstone and r.id in self._unloaded]
                if ids:
                    self._writer.remove([self._unloaded.pop(id) for id in ids])
            # Remove old records only after the new one is written. Otherwise a crash between the two would
            # lose both.
            if self._replaced:
                self._writer.remove([row_key(record) for record in self._replaced])
                self._replaced.clear()


def _own_may_wait(record: Record) -> bool:
    """Return whether no promise depends on this record of this node. A lost start costs only a run time."""
    return record.id.startswith(START_PREFIX) or _is_copy_of_plan(record)


def _is_copy_of_plan(record: Record) -> bool:
    """Return whether a node would make this record again after a crash, from the one before it.

    A cancellation has such an id too, but its client waits for it.
    """
    return record.id.startswith(PLAN_PREFIX) and "~" in record.id and bool(record.raw)


def _may_wait(record: Record) -> bool:
    """Return whether a crash that loses this record of a peer costs no more than a copy.

    Without a tombstone, its text would return. Without a file's record, a start would delete bytes that the
    node has announced. Without a note of a node, such as a receipt of forwarding, work would be repeated.
    """
    is_note = record.id[0] == "." and not record.id.startswith((PLAN_PREFIX, START_PREFIX))
    return bool(record.raw) and not is_note and FILE_TYPE not in record.label
