"""Helpers for the tests of the journal."""

import math
import re
import shutil
import sqlite3
import threading
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from storage import JournalStore, StoreLimits, open_store
from storage.journal.writer import JournalWriter
from validator import Record, key_bound, sign

ROOT = Path(__file__).resolve().parent.parent.parent
T0 = 1_800_000_000_000
TTL_MS = 24 * 3600 * 1000
PATIENCE_S = 60.0
"""How long to wait for something that must happen. Only a failing test waits so long."""

FEW_RECORDS_BYTES = 1_500
"""Memory for two small records."""

DEFAULT_LIMITS = StoreLimits()
"""For `open_journal`. The fixture `any_memory` changes them."""


def make_record(
    n: int, raw: str | None = None, id: str = "", time_stamp: int | None = None, label: str = ""
) -> Record:
    text = f"record number {n}" if raw is None else raw
    stamp = T0 + n if time_stamp is None else time_stamp
    return Record.of(id or f"{n:032x}", text, sign(text), stamp, label, TTL_MS)


def open_journal(path: Path, wall_ms: int = T0, limits: StoreLimits | None = None) -> JournalStore:
    store = open_store(TTL_MS, limits or DEFAULT_LIMITS, path, wall_ms)
    assert isinstance(store, JournalStore)
    return store


def held(store: JournalStore, wall_ms: int = T0) -> list[Record]:
    return store.page(b"", wall_ms, 10_000_000)


def add(store: JournalStore, *records: Record) -> None:
    """Add records and wait until they are on the disk, and until the writer has finished with them.

    After the commit, it may still remove the rows that they replace, or move the log into the file.
    """
    for record in records:
        store.add(record, T0)
    wait_durable(store.writer, store.statistics().seq)
    wait_for(lambda: not store.writer._queue and store.writer._begun_s == math.inf)


def wait_for(condition: Callable[[], object]) -> None:
    """Wait until a condition is true."""
    end_s = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < end_s
        time.sleep(0.001)


def wait_durable(writer: JournalWriter, seq: int) -> None:
    """Wait until all records up to this number are on the disk."""
    wait_for(lambda: writer.durable_seq >= seq)


def evict(store: JournalStore) -> None:
    """Wait until all records are saved, and evict those that exceed the store's memory."""
    store.writer.hurry()
    wait_durable(store.writer, store.statistics().seq)
    while store.evict():
        pass


def clean(store: JournalStore, wall_ms: int) -> None:
    """Remove from the disk all records that have expired at `wall_ms`, and wait until it is done. A store
    does this once a minute.
    """
    store.writer.remove_expired(key_bound(wall_ms - TTL_MS + 1))
    wait_for(lambda: not (store.writer._clean or store.writer._queue or store.writer._log_dirty))


def wait_idle(store: JournalStore) -> None:
    """Wait until the writer has saved and deleted all that it was given."""
    writer = store.writer
    wait_for(lambda: not (writer._clean or writer._queue or writer._ended or writer._begun_s < math.inf))


def rows(path: Path) -> list[bytes]:
    """Return the keys in a closed journal."""
    with closing(sqlite3.connect(path / "journal.sqlite")) as file:
        return [key for (key,) in file.execute("SELECT key FROM record ORDER BY key")]


def copy_as_after_a_crash(source: Path, target: Path) -> None:
    """Copy the directory of an open, idle store. The copy is what a crash at this moment would leave."""
    target.mkdir()
    for name in ("journal.sqlite", "journal.sqlite-wal"):
        if (source / name).exists():
            shutil.copyfile(source / name, target / name)


def damage(path: Path) -> bytes:
    """Damage a closed journal in such a way that all records can still be read. Return the new content of the
    file.
    """
    data = path.read_bytes()
    data = data[:39] + bytes([data[39] ^ 1]) + data[40:]  # this byte belongs to the number of free pages
    path.write_bytes(data)
    return data


def overwrite(directory: Path, old: bytes, new: bytes) -> None:
    """Change bytes of a journal in place, as a failing disk would. The journal may be open."""
    with (directory / "journal.sqlite").open("rb+") as file:
        places = [found.start() for found in re.finditer(re.escape(old), file.read())]
        assert places
        for at in places:
            file.seek(at)
            file.write(new)


class Watch:
    """Wait for something that the writer thread does."""

    def __init__(self, store: JournalStore) -> None:
        self._changed = threading.Condition()
        store.writer.on_change = self._notify

    def _notify(self) -> None:
        with self._changed:
            self._changed.notify_all()

    def wait(self, condition: Callable[[], bool]) -> None:
        with self._changed:
            assert self._changed.wait_for(condition, PATIENCE_S)
