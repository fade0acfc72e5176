"""The thread that writes the journal, with group commit.

Changes are written in queue order, so `durable_seq` covers every earlier record, and a replaced row never
goes before its replacement is saved. A failed write stays queued and is retried. `_work` guards the shared
state, and is never held during I/O.

The first `_urgent` changes of the queue are written at once. Those behind them are deferred: they join the
next write, which begins at most `DEFER_S_MAX` after the last commit. Only copies from peers are
deferred, and only the kinds that `validator/special.py` lets wait. Any other change ends the deferral, and so
do a full transaction, a client's post that repeats a deferred copy, and a clean stop.

If an urgent change arrives while another is unsaved, there are several writers, and the thread pauses between
commits so that they share them. A lone writer waits for each answer, so it never causes that pause.
"""

import math
import sqlite3
import threading
import time
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from itertools import islice

from storage.data_dir import remove_set_aside
from storage.journal.file import (
    TRANSACTION_CHARS_MAX,
    TRANSACTION_RECORDS_MAX,
    Ending,
    JournalFile,
    batches,
    is_damage,
    row_key,
)
from storage.journal.loss import Loss
from storage.journal.named_files import NamedFiles
from storage.sums import TIME_BYTES
from validator import Record
from validator.manifest import FILE_TYPE

# The group commit interval. A transaction costs 150 µs of CPU besides the sync (measured). After a quiet
# time, the next record is written at once.
COMMIT_EVERY_S = 0.002

# Several writers do not overlap in every commit, so they count as several for this many commits afterwards.
SHARED_COMMITS = 5

# A commit writes whole pages, at least 16 KB, however small its records are. That wears out an SD card.
DEFER_S_MAX = 5.0

# Deleted texts linger in the WAL until it is truncated, which takes up to 2 ms.
EMPTY_LOG_EVERY_S = 1.0

# How long expired rows gather before they are deleted by key. Each slice also costs a checkpoint.
DELETE_ENDED_EVERY_S = DEFER_S_MAX

RETRY_S = 1.0

# Posts are refused once a write takes longer. A healthy disk answers within a second.
DISK_ANSWER_S_MAX = 10.0

# Insertions and deletions. At full load, a stalled disk fills the queue within seconds.
QUEUED_RECORDS_MAX = 200_000

# Queued texts are shared with the store, so they cost no extra memory.
QUEUED_CHARS_MAX = 128 * 1024 * 1024

# The writer is behind if its queue holds more than this share of either limit.
BEHIND_SHARE = 0.1


class JournalWriter:
    """Implements `Writer`.

    Args:
        durable_seq: the sequence number of the last record that is already in the file.
        files: the files that its rows name.
        close_reader: closes the other connection to the file, from any thread.
        loss: it is saved before each commit, so before a bad row is deleted.

    Attributes:
        on_change: called in the thread after each attempt to write. It must neither block nor raise.
        commits: successful transactions.
    """

    def __init__(
        self,
        file: JournalFile,
        durable_seq: int = 0,
        files: NamedFiles | None = None,
        close_reader: Callable[[], None] = lambda: None,
        loss: Loss | None = None,
    ) -> None:
        self.on_change: Callable[[], None] = lambda: None
        self.durable_seq = durable_seq
        self.commits = 0
        self._file = file
        self._loss = loss
        self._range_damage = ""  # what the deletion by range has met
        self._key_damage = ""  # what the deletion by key has met
        self._stuck_key = b""  # the greatest row key whose deletion was given up because of damage
        self._close_reader = close_reader
        # (seq, row key, record); None deletes the row.
        self._queue = deque[tuple[int, bytes, Record | None]]()
        self._urgent = 0
        self._shared_until = 0  # the thread pauses until `commits` has reached this
        self._deferred_s = 0.0  # when deferred changes are due
        self._queued_chars = 0
        self._queued_extended = set[bytes]()  # the keys of the queued records that have a label
        # Rows to delete, with the lengths of their texts. They bypass the queue, so that they never take the
        # place of a post, and so that they free space on a full disk.
        self._ended = OrderedDict[bytes, int]()
        self._ended_behind = False  # whether the last slice of them has left some
        self._ended_s = 0.0  # when the next slice is due otherwise
        self._files = NamedFiles() if files is None else files
        self._seq = durable_seq
        self._expired_below = b""  # rows with smaller keys have expired
        self._clean = False  # whether the file may still contain expired rows
        # Whether the write-ahead log may still contain removed texts, for example from before a crash,
        # or has grown too long.
        self._log_dirty = True
        self._empty_log_s = 0.0  # when the log may be emptied next
        self._begun_s = math.inf  # when the write that is still running began
        self._error = ""
        self._work = threading.Condition()
        self._file_lock = threading.Lock()  # `read` uses the file from another thread
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name="dayfly-journal", daemon=True)
        self._thread.start()

    @property
    def waiting(self) -> int:
        return self._seq - self.durable_seq

    @property
    def space(self) -> tuple[int, int]:
        """What the queue can still take, as (records, characters)."""
        return QUEUED_RECORDS_MAX - len(self._queue), QUEUED_CHARS_MAX - self._queued_chars

    @property
    def is_behind(self) -> bool:
        """Whether the disk works, but records arrive faster than it takes them."""
        share = max(len(self._queue) / QUEUED_RECORDS_MAX, self._queued_chars / QUEUED_CHARS_MAX)
        return share > BEHIND_SHARE and not self.trouble

    @property
    def has_backlog(self) -> bool:
        """Whether the queue holds a whole transaction or more."""
        return len(self._queue) >= TRANSACTION_RECORDS_MAX or self._queued_chars >= TRANSACTION_CHARS_MAX

    @property
    def trouble(self) -> str:
        if time.monotonic() - self._begun_s > DISK_ANSWER_S_MAX:
            return f"the disk has not answered for {DISK_ANSWER_S_MAX:.0f} s"
        return self._error

    @property
    def clean_error(self) -> str:
        """The damage that keeps expired rows from being deleted, or ""."""
        damage = self._range_damage or self._key_damage
        return f"expired records cannot be deleted from {self._file.path}: {damage}" if damage else ""

    def names_file(self, content: bytes) -> bool:
        return content in self._files

    def add(self, records: Mapping[int, Record], *, defer: bool = False) -> None:
        """Queue records, given by ascending sequence number."""
        with self._work:
            was_empty = not self._queue
            for seq, record in records.items():
                key = row_key(record)
                self._queue.append((seq, key, record))
                self._queued_chars += len(record.raw)
                self._seq = seq
                if record.label:
                    self._ended.pop(key, None)
                    self._queued_extended.add(key)
                    if FILE_TYPE in record.label:  # This spares most records two calls.
                        self._files.add(key, record)
                elif not record.raw:  # a tombstone, whose text may be among the expired rows
                    self._ended_s = 0.0
                # If the clock was set back, this record has not expired after all.
                if key < self._expired_below:
                    self._expired_below = key
            if self.has_backlog or not defer:
                self.hurry()
            elif was_empty:  # otherwise the thread knows when to write
                self._work.notify()

    def hurry(self) -> None:
        """End the deferral of all that is queued."""
        with self._work:
            if self._urgent < len(self._queue):
                if self._urgent:
                    self._shared_until = self.commits + SHARED_COMMITS
                self._urgent = len(self._queue)
                self._work.notify()

    def remove(self, keys: Sequence[bytes]) -> None:
        """Queue rows for deletion, by `row_key`. Their texts are erased within a second of it.

        `add` a replacement before removing the record that it replaces.
        """
        with self._work:
            # After all earlier changes. Otherwise a crash could lose the old record and the new one.
            self._queue += [(self._seq, key, None) for key in keys]
            for key in keys:  # at once: on a full disk, only deleting the file may let the queue move
                self._files.discard(key)
            self.hurry()

    def remove_ended(self, endings: Iterable[Ending]) -> None:
        """Delete the rows of extended records that have expired, in slices, beginning within seconds."""
        with self._work:
            for _, key, chars in endings:
                if key in self._queued_extended:  # the deletion must not overtake the insertion
                    self._queue.append((self._seq, key, None))
                    self.hurry()
                else:
                    self._ended[key] = chars
            self._work.notify()

    def remove_expired(self, bound: bytes) -> None:
        """Schedule the deletion of all rows below `bound`."""
        with self._work:
            # SQLite overwrites their texts, so that nobody can read them.
            self._expired_below, self._clean = bound, True
            self._work.notify()

    def save_loss(self) -> None:
        """Have the loss saved soon if it has changed, even if nothing else is to be written."""
        if self._is_loss_unsaved():
            with self._work:
                self._work.notify()

    def _is_loss_unsaved(self) -> bool:
        return self._loss is not None and self._loss.is_unsaved

    def read(self, begin: bytes, count_max: int) -> list[Record]:
        """Return a batch of records from this row key on; none if the file is closed or cannot be read."""
        with self._file_lock:
            if self._closing.is_set():
                return []
            try:
                with closing(self._file.records(begin)) as rows:
                    return next(batches(filter(None, rows), count_max), [])
            except sqlite3.Error, OSError:
                return []

    def close(self) -> int:
        """Flush the queue and join the thread. Return how many records could not be written."""
        self._closing.set()
        with self._work:
            self._work.notify()
        self._thread.join()
        with self._file_lock:
            self._close_file()
        return self.waiting

    def _close_file(self) -> None:
        """Close both connections. Only then does SQLite free the log, and find a disk that was remounted."""
        self._close_reader()
        self._file.close()

    def _run(self) -> None:
        try:
            while self._wait_for_work():
                begun_s = self._begun_s = time.monotonic()
                is_last_try = self._closing.is_set()
                with self._file_lock:
                    try:
                        self._write()
                        self._error = ""
                    except (sqlite3.Error, OSError) as exc:
                        self._error = f"{self._file.path} cannot be written: {exc}"
                        self._close_file()  # the next attempt opens the file again
                self._begun_s = math.inf
                self.on_change()
                if self._error:
                    if is_last_try:
                        return
                    self._closing.wait(RETRY_S)
                elif self.commits < self._shared_until:
                    self._closing.wait(max(begun_s + COMMIT_EVERY_S - time.monotonic(), 0.0))
        except BaseException as exc:
            self._begun_s, self._error = (
                math.inf,
                f"a bug stopped the saving of records; restart the node: {exc!r}",
            )
            self.on_change()
            raise

    def _wait_for_work(self) -> bool:
        """Return False once the writer is closing and the queue is empty."""
        with self._work:
            while not (self._urgent or self._clean or self._is_loss_unsaved() or self._closing.is_set()):
                due_s = min(
                    self._deferred_s if self._queue else math.inf,
                    self._empty_log_s if self._log_dirty else math.inf,
                    self._ended_due_s(),
                )
                if (wait_s := due_s - time.monotonic()) <= 0:
                    break
                self._work.wait(None if wait_s == math.inf else wait_s)
            return bool(self._queue) or self._is_loss_unsaved() or not self._closing.is_set()

    def _ended_due_s(self) -> float:
        # Each slice costs a sync, so small ones are rare.
        return math.inf if not self._ended else 0.0 if self._ended_behind else self._ended_s

    def _delete_ended(self) -> None:
        """Delete one slice. It is as large as a transaction of posts, so deletions keep up with them."""
        sizes, chars = dict[bytes, int](), 0
        with self._work:
            while self._ended and len(sizes) < TRANSACTION_RECORDS_MAX and chars < TRANSACTION_CHARS_MAX:
                key, size = self._ended.popitem(last=False)
                sizes[key] = size
                chars += size
            self._ended_behind, self._ended_s = bool(self._ended), time.monotonic() + DELETE_ENDED_EVERY_S
        try:
            self._file.commit((), list(sizes))
            self._log_dirty = True
            if not self._stuck_key:
                self._key_damage = ""
        except sqlite3.Error as error:  # new records can be written nevertheless
            self._close_file()
            if is_damage(error):
                self._key_damage = str(error)
            if isinstance(error, sqlite3.OperationalError):  # a full disk passes; a damaged page does not
                with self._work:
                    self._ended.update(
                        (k, size) for k, size in sizes.items() if k not in self._queued_extended
                    )
                    self._ended_behind = False
            else:
                self._stuck_key = max([self._stuck_key, *sizes])
        self._removed(sizes)  # also after an error: deleting their files may be what frees the disk

    def _delete_expired(self) -> None:
        """Take one step of the deletion by range."""
        bound = self._expired_below
        try:
            has_more = self._file.clean(bound, self._removed)
        except sqlite3.Error as error:  # new records can be written nevertheless, even beside a damaged page
            has_more = False  # until the next `remove_expired`
            self._close_file()
            if is_damage(error):
                self._range_damage = str(error)
        else:
            if not has_more:
                self._on_cleaned(bound)
        if not has_more:
            remove_set_aside(self._file.path.parent, before_ms=int.from_bytes(bound[:TIME_BYTES], "big"))
        self._clean = has_more

    def _on_cleaned(self, bound: bytes) -> None:
        """Forget the damage that is disproved, now that all rows below `bound` are gone."""
        self._range_damage = ""
        if self._stuck_key and self._stuck_key < bound:
            self._stuck_key = b""
            self._key_damage = ""

    def _removed(self, keys: Iterable[bytes]) -> None:
        with self._work:
            for key in keys:
                if key not in self._queued_extended:
                    self._files.discard(key)

    def _write(self) -> None:
        """Delete some expired rows, then commit the oldest queued changes."""
        if self._clean and not self._closing.is_set():
            self._delete_expired()
        if self._ended_due_s() <= time.monotonic():
            self._delete_ended()
        with self._work:
            changes, chars, expired_below = list[tuple[int, bytes, Record | None]](), 0, self._expired_below
            for change in islice(self._queue, TRANSACTION_RECORDS_MAX):
                chars += 0 if change[2] is None else len(change[2].raw)
                if changes and chars > TRANSACTION_CHARS_MAX:
                    break
                changes.append(change)
            self._urgent = max(self._urgent, len(changes))  # a failed write is retried without deferral
        if self._loss is not None:  # after the changes were taken, so it covers each bad row among them
            self._loss.save()
        if changes:
            # If a row changes several times, write only the last change. Skip records that have expired.
            last = {key: record for _, key, record in changes if key >= expired_below}
            removed = [key for key, record in last.items() if record is None]
            self._file.commit([record for record in last.values() if record is not None], removed)
            self._log_dirty |= bool(removed) or self._file.is_log_long()
            with self._work:
                for _ in changes:
                    _, key, record = self._queue.popleft()
                    self._queued_chars -= 0 if record is None else len(record.raw)
                    if record is None or record.label:
                        self._written(key, record if key >= expired_below else None)
                self._urgent -= len(changes)
                self._deferred_s = self._begun_s + DEFER_S_MAX
                self.durable_seq = changes[-1][0]
                self.commits += 1
        self._empty_log()

    def _written(self, key: bytes, record: Record | None) -> None:
        self._queued_extended.discard(key)
        if record is None:
            self._files.discard(key)
        elif FILE_TYPE in record.label:
            self._files.add(key, record)

    def _empty_log(self) -> None:
        now_s = time.monotonic()
        if self._log_dirty and now_s >= self._empty_log_s:
            self._empty_log_s = now_s + EMPTY_LOG_EVERY_S
            try:
                self._file.empty_log()
                self._log_dirty = False
            except sqlite3.Error:  # new records can be written nevertheless
                self._close_file()
