"""Hold a node's records in memory, and also save them on the disk, so that they survive a restart.

If the disk is full or fails, the node refuses new records from clients. The records in memory can still be
read.
"""

import time
from collections.abc import Iterable, Mapping

from storage.base import StoreFull, StoreLimits
from storage.data_dir import DataDir
from storage.journal.file import row_key
from storage.journal.restore import JournalReport, OnProgress, Restorer
from storage.journal.writer import JournalWriter
from storage.memory.store import MemoryStore
from validator import Record, key_bound

CLEAN_AFTER_S = 600.0
"""How many seconds after its start a node first removes expired records from the disk."""
# Some machines start with a wrong clock and get the right time from the network within a minute or two. Until
# then, records may only seem to be expired, and must not be removed.

CLEAN_EVERY_S = 60.0
"""The number of seconds between two removals of expired records from the disk."""
# They are not removed more often, because each removal must wait until the disk confirms it.


class JournalBehind(StoreFull):
    """Raised if a new record is refused because too many other records still wait for the disk."""

    def __init__(self, writer: JournalWriter) -> None:
        super().__init__("journal", writer.waiting)
        why = writer.trouble or "the disk is too slow; try again soon"
        self.args = (f"no more records fit: {writer.waiting} wait to be written to the journal: {why}",)


# A separate thread writes the records to the journal, and inserting a record does not wait for it. While the
# disk fails, records from other nodes are still accepted, until too many records wait for the disk.
class JournalStore(MemoryStore):
    """Hold a node's records in memory, and save them on the disk. A new object first loads the saved records.

    Args:
        ttl_ms: how long a record lives, in milliseconds.
        limits: how many records and how much text the node may hold.
        directory: the folder with the saved records.
        wall_ms: the current time in Unix milliseconds.
        progress: is called now and then while the saved records are loaded.

    Raises:
        StoreUnusable: the saved records cannot be used. The text names the path and says why.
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
        # Expired records with a shorter life than most: when each ended, and its row. All others are next to
        # each other in the file, so they need no list.
        self._over: list[tuple[int, bytes]] = []
        self._clean_at_s = time.monotonic() + CLEAN_AFTER_S
        try:
            super().__init__(ttl_ms, limits)
            restorer = Restorer(directory, self, ttl_ms, wall_ms, progress)
            file = restorer.open()  # about ten seconds for a million records
        except BaseException:  # also after Ctrl-C
            directory.release()
            raise
        self.report: JournalReport = restorer.report
        self._writer = JournalWriter(file, durable_seq=self._seq)
        self._writer.remove([row_key(record) for record in (*restorer.replaced, *self._replaced)])
        self._replaced.clear()
        self._remember_over(restorer.over)

    @property
    def trouble(self) -> str:
        """The reason why records cannot be saved on the disk now, or an empty text if they can."""
        return self.writer.trouble

    @property
    def writer(self) -> JournalWriter:
        """The object that saves the records on the disk, from a thread of its own."""
        assert self._writer is not None  # `__init__` always sets it
        return self._writer

    def commit_number(self, record: Record) -> int:
        """Return the sequence number of this record if it is not yet saved on the disk, otherwise 0.

        The record is saved when `writer.durable_seq` reaches that number.
        """
        seq = self._ids(record.id).get(record.id, 0)
        return seq if seq > self.writer.durable_seq else 0

    def expire(self, wall_ms: int, count_max: int) -> list[Record]:
        """Remove expired records from memory, and once a minute also from the disk. See `Store.expire`."""
        expired = super().expire(wall_ms, count_max)
        self._remember_over(expired)
        now_s = time.monotonic()
        if now_s >= self._clean_at_s and len(expired) < count_max:  # nothing is left to expire in memory
            self._clean_at_s = now_s + CLEAN_EVERY_S
            self.writer.remove([key for end_ms, key in self._over if end_ms <= wall_ms])
            self._over = [entry for entry in self._over if entry[0] > wall_ms]  # if the clock was set back
            self.writer.remove_expired(key_bound(wall_ms - self._ttl_ms + 1))
        return expired

    def close(self) -> None:
        """Write all records that still wait for the disk, and unlock the data directory.

        Raises:
            OSError: some records could not be written.
        """
        lost = self.writer.close()
        self._directory.release()
        if lost:
            raise OSError(f"{lost} records could not be saved: {self.writer.trouble}")

    def _remember_over(self, expired: Iterable[Record]) -> None:
        self._over += [(r.ends_at(self._ttl_ms), row_key(r)) for r in expired if r.cut_ms]

    # --- called by MemoryStore --------------------------------------------------------------------------

    def _room(self) -> tuple[int, int]:
        records_left, bytes_left = super()._room()
        if self._writer is None:
            return records_left, bytes_left
        queue_records, queue_chars = self._writer.space  # a text has at least as many bytes as characters
        return min(records_left, queue_records), min(bytes_left, queue_chars)

    def _make_room(self, record: Record, loser: Record | None, wall_ms: int) -> None:
        if self._writer is not None:
            records_left, chars_left = self._writer.space
            if records_left < 1 or chars_left < len(record.raw):
                raise JournalBehind(self._writer)
        super()._make_room(record, loser, wall_ms)
        if loser is not None:
            self._replaced.append(loser)

    def _may_use_reserve(self, record: Record) -> bool:
        # Before the restart, withdrawals may have used the reserve. So the texts beside them need it now.
        return self._writer is None or super()._may_use_reserve(record)

    def _insert(self, run: Mapping[int, Record], run_bytes: int) -> None:
        super()._insert(run, run_bytes)
        if self._writer is not None and run:
            self._writer.add(run)
            # Remove old records only after the new one is written. Otherwise a crash between the two would
            # lose both.
            if self._replaced:
                self._writer.remove([row_key(record) for record in self._replaced])
                self._replaced.clear()
