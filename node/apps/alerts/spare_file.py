"""Remember which alerts were sent while the disk is full, so that a restart repeats none.

`spare.txt` is created in full size once the cluster has a destination, and then overwritten in place, which
needs no free space. While the disk fails, it holds the receipts that the journal lacks, and the entries about
alerts that the saved registry lacks. It is emptied when both have caught up.

The file is a CRC-32 in hex, a space and one line of JSON. Anything after that line is left over. A torn or
damaged file is ignored, which costs only a repeat.
"""

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, Literal
from zlib import crc32

import msgspec
import trio

from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.machines import ABSENCE, NOTICE
from cluster.registry.quotas import kind_of
from cluster.saving import Saver
from cluster.service import ClusterService
from node.admission import Admission
from node.apps.alerts.checks.entries import HELD, LAST_ALERT
from node.apps.alerts.notify.last_sent import TOLD
from node.apps.alerts.notify.notification_log import Delivered
from node.apps.alerts.notify.rule import RULE
from node.apps.alerts.plans.plan import Draft
from storage import Store, Writer, candidates_of, system
from storage.data_dir import SPARE_NAME, replace_file
from validator import Record
from validator.series import NOTIFY_PREFIX

# This holds some hundred alarms that were sent one by one.
SPARE_BYTES: Final = 256 * 1024
# A receipt reaches the file this late at most.
CHECK_S: Final = 1.0

_KINDS: Final = (ABSENCE, HELD, LAST_ALERT, NOTICE, TOLD)
_RECORDS_MAX: Final = 10_000


class Unsaved(msgspec.Struct):
    """The content of the file, oldest first. `keys` are the fingerprints of the cluster keys."""

    version: Literal[1]
    keys: list[str]
    entries: list[RegistryEntry]
    receipts: list[Draft]


def encode(unsaved: Unsaved) -> bytes:
    """Return the line for the file. The oldest items are left out until it fits."""
    while True:
        text = msgspec.json.encode(unsaved)
        line = b"%08x %b\n" % (crc32(text), text)
        if len(line) <= SPARE_BYTES:
            return line
        entries = unsaved.entries[len(unsaved.entries) // 4 + 1 :]
        receipts = unsaved.receipts[len(unsaved.receipts) // 4 + 1 :]
        unsaved = Unsaved(1, unsaved.keys, entries, receipts)


def decode(data: bytes) -> Unsaved:
    """Return the content of the file. Raises ValueError."""
    crc, _, text = data.partition(b"\n")[0].partition(b" ")
    if int(crc, 16) != crc32(text):
        raise ValueError("its checksum is wrong")
    return msgspec.json.decode(text, type=Unsaved)


class SpareFile:
    """Keeps the file of a running node."""

    def __init__(self, data_dir: Path, cluster: ClusterService, store: Store, journal: Writer) -> None:
        self._path = data_dir / SPARE_NAME
        self._cluster = cluster
        self._registry = cluster.registry
        self._store = store
        self._journal = journal
        self._saver = Saver()  # It logs nothing, because the journal reports a bad disk.
        self._unsaved_entries: dict[str, RegistryEntry] = {}
        self._written: bytes | None = None  # the line in the file, or None if the file must be created
        self._registry.listen(self._note_entries, "alerts")

    def restore(self, admission: Admission, wall_ms: int) -> None:
        """Merge what the last run could not save. Call this before checks and senders are loaded."""
        with suppress(OSError, ValueError):
            data = self._path.read_bytes()
            if len(data) == SPARE_BYTES:
                self._written = data
            unsaved = decode(data)
            if not set(unsaved.keys).isdisjoint(self._cluster.security.accepted):
                self._registry.write(unsaved.entries)
                for delivered in unsaved.receipts:
                    admission.store_own(*delivered, wall_ms)

    async def keep(self, wall_ms: Callable[[], int]) -> None:
        """Keep the file up to date, until cancelled."""
        try:
            while True:
                await self._save(wall_ms())
                await trio.sleep(CHECK_S)
        finally:
            with trio.move_on_after(CHECK_S) as scope:
                scope.shield = True
                await self._save(wall_ms())

    def _note_entries(self, entries: Sequence[RegistryEntry]) -> None:
        for entry in entries:
            if kind_of(entry.key) in _KINDS:
                self._unsaved_entries.pop(entry.key, None)  # so that the newest comes last
                self._unsaved_entries[entry.key] = entry

    async def _save(self, wall_ms: int) -> None:
        if self._registry.is_saved:
            self._unsaved_entries.clear()
        if not self._registry.table.of_kind(RULE):
            return
        entries = list(self._unsaved_entries.values())
        receipts = self._unsaved_delivered(wall_ms)
        is_failing = bool(self._journal.trouble or self._registry.save_error)
        if (entries or receipts) and not is_failing:
            return  # They are about to be saved.
        line = encode(Unsaved(1, self._cluster.security.accepted, entries, receipts))
        if self._written is None:
            write = partial(replace_file, self._path, line.ljust(SPARE_BYTES))
        elif self._written.startswith(line):
            return
        else:
            write = partial(_overwrite, self._path, line)
        if await self._saver.write(write):
            self._written = line

    def _unsaved_delivered(self, wall_ms: int) -> list[Draft]:
        if not self._journal.waiting:
            return []
        arrivals = candidates_of(self._store)
        found = arrivals(self._journal.durable_seq, wall_ms, _RECORDS_MAX, prefixes=(NOTIFY_PREFIX,))
        receipts = (record for _, record in found if _is_delivered(record))
        return [Draft(record.id, record.raw, record.label, record.time_stamp) for record in receipts]


def _is_delivered(record: Record) -> bool:
    if not record.id.startswith(NOTIFY_PREFIX):
        return False
    try:
        msgspec.json.decode(record.raw, type=Delivered)
    except ValueError, RecursionError:
        return False
    return True


def _overwrite(path: Path, line: bytes) -> None:
    with open(system.open_file(path, os.O_RDWR | os.O_CREAT), "r+b") as file:
        file.write(line)
        file.flush()
        system.flush(file.fileno(), data_only=True)
