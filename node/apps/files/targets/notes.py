"""Which files each target is owed, and which it has got, in `targets.jsonl` of the data directory.

The first line is a `_Header`. Each other line is a `Note`, and replaces an earlier one for its target and
key. New lines are appended, and the file is rewritten before the first of a run, after a failed write, and
when it has grown to several times its content. A torn last line is skipped.

A note that a file is owed is synced before the upload is acknowledged. A note that it was sent is not
synced, which spares the disk; after a power cut, the last files may be sent twice.
"""

import hashlib
import os
import threading
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final, Literal

import msgspec
import trio
from msgspec.structs import replace

from cluster.saving import Saver
from eventbus import Wakeup
from eventbus.log import Logger
from node.settings.targets import Target
from storage import system
from storage.data_dir import TARGETS_NAME, replace_file
from storage.journal.writer import DISK_ANSWER_S_MAX

_log = Logger("dayfly.files")

# After a failed write.
_RETRY_S: Final = 5.0

# A file with fewer lines is not worth rewriting.
_LINES_MIN: Final = 1_000


class _Header(msgspec.Struct, frozen=True):
    """`targets` has the name of each target of the run that wrote the file, by its `identity`."""

    format: Literal[1]
    targets: dict[str, str]


class Note(msgspec.Struct, frozen=True, gc=False):
    """One file for one target. The field names are a stored format.

    Attributes:
        target: its `identity`.
        key, id, ends_ms: those of the file's record.
        sha256: tells the file from another that has taken its id. It is empty for a version that was
            skipped, so that no file counts as sent by this note.
        is_sent: the target has the file, or needs it no longer because it was retracted or skipped.
    """

    target: str
    key: bytes
    id: str
    sha256: str
    ends_ms: int
    is_sent: bool = False


def identity(target: Target) -> str:
    """Return a name for the target that shows no secret, and stays when its password is corrected."""
    url = target.url._replace(netloc=target.url.netloc.rpartition("@")[2])
    return hashlib.sha256(url.geturl().encode()).hexdigest()[:16]


class Notes:
    """Without a data directory, or without targets, this keeps nothing.

    Attributes:
        all: by target and key.
    """

    def __init__(self, data_dir: Path | None, targets: Sequence[Target]) -> None:
        self.all: dict[tuple[str, bytes], Note] = {}
        self._path = data_dir / TARGETS_NAME if data_dir and targets else None
        self._header = _Header(1, {identity(target): target.name for target in targets})
        self._unwritten: list[Note] = []
        self._lines: int | None = None  # None if the file must be rewritten
        self._is_changed = False
        self._owed_total = self._owed_saved = 0
        self._written = Wakeup()
        self._disk = threading.Lock()
        self._saver = Saver(
            lambda why: _log.error("cannot save which files the targets lack; check the disk", error=why)
        )

    async def load(self) -> None:
        """Read the file. A new target takes over the notes of a removed one with its name (host and port),
        because its URL has most likely been corrected. Other notes of a removed target wait for its return.
        """
        if self._path is None:
            return
        before, notes = await trio.to_thread.run_sync(read_notes, self._path)
        now = self._header.targets
        new = {name: target for target, name in now.items() if target not in before}
        heirs = {target: new[name] for target, name in before.items() if target not in now and name in new}
        for saved in notes:
            note = replace(saved, target=heirs[saved.target]) if saved.target in heirs else saved
            self.all[note.target, note.key] = note
        if self.all:
            self._changed()

    def put(self, note: Note) -> None:
        if self._path is not None:
            self.all[note.target, note.key] = note
            self._unwritten.append(note)
            self._owed_total += not note.is_sent
            self._changed()

    def prune(self, is_over: Callable[[Note], bool]) -> None:
        count = len(self.all)
        self.all = {key: note for key, note in self.all.items() if not is_over(note)}
        if len(self.all) < count:
            self._changed()

    async def wait_until_saved(self) -> str:
        """Wait until the disk knows of all files that are owed so far. Return why it does not, or ""."""
        total = self._owed_total
        with trio.move_on_after(DISK_ANSWER_S_MAX):
            while self._owed_saved < total:
                self._saver.changed.notify()
                await self._written.wait()
                if self._saver.error:
                    break
        if self._owed_saved >= total:
            return ""
        return f"cannot write {TARGETS_NAME}: {self._saver.error or 'the disk does not answer'}"

    async def keep(self) -> None:
        """Save each change, until cancelled."""
        await self._saver.run(self.save, retry_s=_RETRY_S)

    async def save(self) -> None:
        """Write what has changed. Only one task may call this at a time."""
        if self._path is None or not self._is_changed:
            return
        new, self._unwritten, total = self._unwritten, [], self._owed_total
        lines, self._lines = self._lines, None
        if lines is None or not self.all or lines > max(3 * len(self.all), _LINES_MIN):
            lines = len(self.all)
            write = partial(write_notes, self._path, self._header.targets, list(self.all.values()))
        else:
            lines += len(new)
            write = partial(_append, self._path, new)
        self._is_changed = is_written = False
        try:
            is_written = await self._saver.write(partial(self._in_turn, write))
        finally:
            self._is_changed |= not is_written
        if is_written:
            self._lines, self._owed_saved = lines, total
        self._written.notify()

    def _in_turn(self, write: Callable[[], None]) -> None:
        with self._disk:  # The thread of a cancelled `save` may still be writing.
            write()

    def _changed(self) -> None:
        self._is_changed = True
        self._saver.changed.notify()


def read_notes(path: Path) -> tuple[dict[str, str], list[Note]]:
    """Return the targets of the header, and the notes that are readable."""
    targets, notes, damaged = dict[str, str](), list[Note](), 0
    try:
        with open(system.open_file(path, os.O_RDONLY), "rb") as file:
            for number, line in enumerate(file):
                try:
                    if number:
                        notes.append(msgspec.json.decode(line, type=Note))
                    else:
                        targets = msgspec.json.decode(line, type=_Header).targets
                except ValueError, msgspec.DecodeError:
                    damaged += line.endswith(b"\n")
    except FileNotFoundError:
        pass
    except OSError as error:
        _log.error("cannot read which files the targets lack", path=str(path), error=str(error))
    if damaged:
        _log.error("targets may miss files, because notes are damaged", path=str(path), lines=damaged)
    return targets, notes


def write_notes(path: Path, targets: dict[str, str], notes: Sequence[Note]) -> None:
    replace_file(path, msgspec.json.Encoder().encode_lines([_Header(1, targets), *notes]))


def _append(path: Path, notes: Sequence[Note]) -> None:
    with open(system.open_file(path, os.O_WRONLY), "ab") as file:
        file.write(msgspec.json.Encoder().encode_lines(notes))
        file.flush()
        if not all(note.is_sent for note in notes):
            system.flush(file.fileno(), data_only=True)
