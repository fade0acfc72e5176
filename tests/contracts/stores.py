"""List the stores that the contract tests run on, with helpers for these tests.

To add a store, add a line to `STORES`.
"""

import os
import shutil
import sqlite3
import tempfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from storage import DataDir, JournalStore, MemoryStore, Store, StoreLimits
from tests.storage.journals import FEW_RECORDS_BYTES, evict
from validator import Record, sign

MakeStore = Callable[[int, StoreLimits], Store]


FAST_DIR = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None  # noqa: S108 - made by mkdtemp
"""A file system in memory, if there is one. Writing a thousand stores to a real disk would be slow."""


class MirroredStore(JournalStore):
    """A journal store in its own directory. When it is closed, it checks that the file holds every record."""

    def __init__(self, ttl_ms: int, limits: StoreLimits) -> None:
        self._path = Path(tempfile.mkdtemp(prefix="dayfly-contract-", dir=FAST_DIR))
        super().__init__(ttl_ms, limits, DataDir(self._path), T0)

    def close(self) -> None:
        """Close the store, check that the file holds every key that was in memory, and delete the
        directory.
        """
        held = self.window(b"", b"\xff" * 41)
        keys = held.keys(0, len(held))
        super().close()
        with sqlite3.connect(self._path / "journal.sqlite") as file:
            rows = {key[8:] for (key,) in file.execute("SELECT key FROM record")}
        file.close()
        shutil.rmtree(self._path)
        assert rows >= {key[8:] for key in keys}


class EvictingStore(MirroredStore):
    """A journal store with memory for two small records. An insertion returns once the others are evicted."""

    def __init__(self, ttl_ms: int, limits: StoreLimits) -> None:
        super().__init__(ttl_ms, replace(limits, memory_bytes=FEW_RECORDS_BYTES))

    def add_many(self, records, wall_ms, first_stays=False):
        results = super().add_many(records, wall_ms, first_stays)
        if self._tables.recent_bytes > self._recent_bytes_max:
            evict(self)
        return results


STORES: dict[str, MakeStore] = {
    "memory": MemoryStore,
    "journal": MirroredStore,
    "evicting": EvictingStore,
}

every_store = pytest.mark.parametrize("make", STORES.values(), ids=STORES.keys())

T0 = 1_800_000_000_000
MINUTE_MS = 60_000
TTL_MS = 24 * 60 * MINUTE_MS
LIMITS = StoreLimits()


def make_record(id: str, time_stamp: int = T0, raw: str = "hello", label: str = "") -> Record:
    return Record.of(id, raw, sign(raw), time_stamp, label if raw else "", TTL_MS)


def snapshot(store: Store, wall_ms: int) -> list[Record]:
    return store.page(b"", wall_ms, 1_000_000)
