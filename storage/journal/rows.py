"""Read evicted records back from the journal.

Reads have a connection of their own, so they never wait for a commit. No statement stays open between two
calls, so they hold up no checkpoint. A read can fail in two ways:

- Damaged: the row does not match its digest. The store drops the record.
- Unreadable: SQLite reports an error, or does not find the row. It reports a failing disk like a broken page,
  and one damaged key hides many rows. So the record may be intact, and the store keeps it. Reading it raises
  until the row can be read again or a peer has sent a copy. That copy stays in memory, because a broken page
  cannot be written either. The next start repairs the file.
"""

import math
import sqlite3
import threading
from collections.abc import Sequence
from contextlib import closing, suppress
from time import perf_counter

from cachetools import LRUCache

from storage.base import StoreUnreadable
from storage.journal.file import Condition, JournalFile, row_key
from storage.memory.stubs import Stub
from storage.memory.tables import Entry, memory_of
from validator import Record

# A slice ends with the first row that is read after this time.
SLICE_S = 0.005

# Rows with their own TTL interrupt a scan. It leaves a shorter run to `load`, or slices would be tiny.
SCAN_ROWS_MIN = 64

# So many unreadable records are remembered, and copies of them are kept up to this size.
UNREADABLE_MAX = 8_192
COPIES_BYTES_MAX = 16 * 1024 * 1024

# A bad sector can take seconds to fail, so retries get only this share of the time.
RETRY_SHARE = 0.01


class Rows:
    """The rows of evicted records, for one thread at a time. Only `close` may be called from any thread."""

    def __init__(self, file: JournalFile, cache_bytes: int) -> None:
        self._file = file
        self._file_lock = threading.Lock()
        # All three are by `Record.key`. Each copy belongs to one of the unreadable records.
        self._cache: LRUCache[bytes, Record] = LRUCache(cache_bytes, memory_of)
        self._unreadable: dict[bytes, Stub] = {}
        self._copies: dict[bytes, Record] = {}
        self._copies_bytes = 0
        self._error = ""
        self._retry_s = -math.inf

    @property
    def trouble(self) -> str:
        """Why some rows cannot be read, or ""."""
        return self._error if self._unreadable else ""

    def load(self, entries: Sequence[Entry], is_slice: bool) -> list[Record | None]:
        """Return the record of each entry, or None if its row is damaged. Raises StoreUnreadable.

        A slice may cover only the first entries, but covers at least one.
        """
        if self._cache or self._copies:
            entries = list(map(self._from_memory, entries))
        stubs = [entry for entry in entries if isinstance(entry, Stub)]
        end_s = perf_counter() + SLICE_S if is_slice else math.inf
        records: list[Record | None] = []
        try:
            with self._file_lock, closing(self._file.lookup(map(row_key, stubs))) as rows:
                for entry in entries:
                    if isinstance(entry, Record):
                        records.append(entry)
                        continue
                    records.append(next(rows))
                    if perf_counter() > end_s:
                        break
        except sqlite3.Error as error:
            self._error = f"{self._file.path} cannot be read: {error}"
            # The next rows probably lie in the same page, so one request to a peer should cover them too.
            for entry in entries[len(records) :]:
                if isinstance(entry, Stub) and len(self._unreadable) < UNREADABLE_MAX:
                    self._unreadable[entry.key] = entry
            raise StoreUnreadable(self._error) from error
        # A listing reads each record once, and would only push those out of the cache that are read often.
        if len(entries) == len(stubs) == 1 and records[0] and memory_of(records[0]) <= self._cache.maxsize:
            self._cache[stubs[0].key] = records[0]
        return records

    def scan(self, keys: Sequence[bytes], bytes_max: int | None) -> list[Record]:
        """Return the records of the first keys, as far as their rows are intact and follow each other.

        This takes half the time of `load` (measured), to which it leaves all other rows and all failures.
        """
        records: list[Record] = []
        if self._unreadable:
            return records
        bytes_left, end_s = (
            (math.inf, math.inf) if bytes_max is None else (bytes_max, perf_counter() + SLICE_S)
        )
        with suppress(sqlite3.Error), self._file_lock, closing(self._file.records(keys[0])) as rows:
            for key, record in zip(keys, rows, strict=False):
                if record is None or record.key != key:
                    return records if len(records) >= SCAN_ROWS_MIN else []
                records.append(record)
                bytes_left -= len(record.raw) + len(record.label)
                if bytes_left <= 0 or perf_counter() > end_s:
                    break
        return records

    def matching(self, first: bytes, last: bytes, condition: Condition, end_s: float) -> bytes:
        """Return what `JournalFile.matching` does."""
        with self._file_lock:
            return self._file.matching(first, last, condition, end_s)

    def forget(self, key: bytes) -> None:
        """Drop all that is kept of a record."""
        self._cache.pop(key, None)
        if self._unreadable.pop(key, None) and (copy := self._copies.pop(key, None)):
            self._copies_bytes -= memory_of(copy)

    def wanted(self) -> list[bytes]:
        """Return the digests of the unreadable records of which `keep_copy` would keep a copy."""
        if self._copies_bytes >= COPIES_BYTES_MAX:
            return []
        return [stub.digest for key, stub in self._unreadable.items() if key not in self._copies]

    def keep_copy(self, record: Record) -> None:
        """Keep a peer's copy of a record if its row is unreadable."""
        is_wanted = record.key in self._unreadable and record.key not in self._copies
        if is_wanted and self._copies_bytes < COPIES_BYTES_MAX:
            self._copies[record.key] = record
            self._copies_bytes += memory_of(record)

    def retry(self) -> None:
        """Try one slice of the unreadable rows again, so that `trouble` ends when the disk works."""
        begun_s = perf_counter()
        if not self._unreadable or begun_s < self._retry_s:
            return
        self.close()  # SQLite may have cached a page that was read wrongly.
        for key, stub in list(self._unreadable.items()):
            try:
                with self._file_lock:
                    list(self._file.lookup([row_key(stub)]))
                self.forget(key)
            except sqlite3.Error:  # The row goes to the end, so that the others get their turn.
                self._unreadable[key] = self._unreadable.pop(key)
            if perf_counter() > begun_s + SLICE_S:
                break
        self._retry_s = begun_s + (perf_counter() - begun_s) / RETRY_SHARE

    def close(self) -> None:
        """Close the connection. The next read opens it again."""
        with self._file_lock:
            self._file.close()

    def _from_memory(self, entry: Entry) -> Entry:
        if entry.key in self._cache:
            return self._cache[entry.key]
        return self._copies.get(entry.key, entry)
