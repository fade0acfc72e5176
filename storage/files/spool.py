"""An upload on disk, hashed as it arrives. All methods block; call them in a thread, one at a time.

A large piece is hashed in the background while the next one is received and written. Whatever reads the
hasher waits for that first. The periodic syncs run in the background too, one at a time.

After a power cut, a file's size can cover bytes that never reached the disk, and that read as zeros. So a
resumable upload has a note with the number of its synced bytes, and a restart keeps only those.
"""

import os
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path

from storage import system
from storage.data_dir import replace_file
from storage.files.blob import BYTES_NAME, FLUSH_BYTES, PAGES_NAME, mark_whole, opened, save, write_at
from storage.files.workers import Workers
from validator.manifest import CHUNK_BYTES, FileHasher, Manifest

_NOTE_NAME = "note"

# A smaller piece is hashed faster than it is handed to another thread.
_BACKGROUND_BYTES_MIN = 256 * 1024

# Saving the note takes two more syncs. While the disk is slower than the upload, it is saved only this often.
_NOTE_EVERY_BYTES = 8 * FLUSH_BYTES

_HASHERS = Workers("hash", os.cpu_count())
_SYNCERS = Workers("sync")


class Spool:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.size = 0
        self._file_hasher = FileHasher()
        self._hashing: Future[None] | None = None
        self._syncing: Future[None] | None = None
        self._synced = 0  # in bytes
        self._note: Callable[[int], bytes] | None = None
        self._noted: int | None = None  # the `_synced` in the saved note; None while that note is outdated

    @property
    def _hasher(self) -> FileHasher:
        if self._hashing is not None:
            self._hashing.result()
        return self._file_hasher

    def create(self) -> None:
        system.make_directory(self.folder.parent)
        self.folder.mkdir(0o700)
        write_at(self.folder / BYTES_NAME, 0, b"")

    def save_note(self, note: Callable[[int], bytes]) -> None:
        """Save what is needed to resume the upload after a restart, now and with each later sync.

        `note` takes the number of synced bytes, and is called in any thread.
        """
        self._end_sync()
        self._note = note
        self._noted = None
        self.sync()

    def read_note(self) -> bytes:
        """Return the note of an earlier run, or b""."""
        with suppress(OSError):
            return (self.folder / _NOTE_NAME).read_bytes()
        return b""

    def recover(self, note: Callable[[int], bytes], synced: int | None) -> None:
        """Reopen after a restart, with the `synced` bytes that the saved note names, or else with all."""
        self.size = (self.folder / BYTES_NAME).stat().st_size
        self._note = note
        if synced is not None:
            self._synced = min(synced, self.size)
            self._noted = synced if synced <= self.size else None
            self._drop_unsynced()

    def append(self, data: bytes) -> None:
        """After an OSError, go on at `size`, which is smaller than before if a sync has failed."""
        if self._noted is None:  # A restart would trust the new bytes.
            self.sync()
        write_at(self.folder / BYTES_NAME, self.size, data)
        if self.size % FLUSH_BYTES + len(data) >= FLUSH_BYTES:
            is_disk_behind = self._syncing is not None and not self._syncing.done()
            self._end_sync()
            size = self.size + len(data)
            with_note = not is_disk_behind or size - (self._noted or 0) >= _NOTE_EVERY_BYTES
            self._syncing = _SYNCERS.submit(self._sync, size, with_note=with_note)
        if self._hasher.size == self.size:
            if len(data) < _BACKGROUND_BYTES_MIN:
                self._hasher.update(data)
            else:
                self._hashing = _HASHERS.submit(self._hasher.update, data)
        self.size += len(data)

    def sync(self, *, with_note: bool = True) -> None:
        """Sync all bytes, if the upload has a note. An OSError is as in `append`.

        A restart keeps them only if the note is saved too.
        """
        if self._note is not None:
            self._end_sync()
            if self._noted != self.size:
                self._syncing = _SYNCERS.submit(self._sync, self.size, with_note=with_note)
                self._end_sync()

    def _sync(self, size: int, *, with_note: bool) -> None:
        """Sync the first `size` bytes, which are written already, and only then say so in the note."""
        if size > self._synced:
            save(self.folder / BYTES_NAME)
            self._synced = size
        if with_note and self._note is not None:
            replace_file(self.folder / _NOTE_NAME, self._note(size))
            self._noted = size

    def _end_sync(self) -> None:
        """Wait for the latest sync. If it has failed, drop the doubtful bytes, and raise its OSError.

        The kernel does not write those bytes again, and the next sync would succeed without them.
        """
        syncing = self._syncing
        self._syncing = None
        try:
            if syncing is not None:
                syncing.result()
        except OSError:
            self._drop_unsynced()
            raise

    def _drop_unsynced(self) -> None:
        if self.size > self._synced:
            self.size = self._synced
            self._file_hasher = FileHasher()
            self._hashing = None
            # A target that reads along must not get these bytes.
            with suppress(OSError):
                os.truncate(self.folder / BYTES_NAME, self.size)

    def hash_more(self) -> bool:
        """Hash the next chunk after a restart or a failed sync. Return False if none is left."""
        done = self._hasher.size
        with opened(self.folder / BYTES_NAME, os.O_RDONLY) as fd:
            data = system.pread(fd, min(self.size - done, CHUNK_BYTES), done)
        self._hasher.update(data)
        return bool(data)

    def head(self, size: int) -> bytes:
        with opened(self.folder / BYTES_NAME, os.O_RDONLY) as fd:
            return system.pread(fd, min(self.size, size), 0)

    def manifest(self, name: str, type: str) -> Manifest:
        """Call `hash_more` until it returns False first."""
        return self._hasher.manifest(name, type)

    def finish(self, folder: Path) -> None:
        """Turn the upload into a complete, durable blob in `folder`."""
        self._end_sync()
        path = self.folder / BYTES_NAME
        synced = [_NOTE_NAME]
        if pages := self._hasher.pages():
            write_at(self.folder / PAGES_NAME, 0, b"".join(pages))
        if 0 < self._synced == self.size == path.stat().st_size:
            synced.append(BYTES_NAME)
        else:
            os.truncate(path, self.size)  # a failed write may have left more
        mark_whole(self.folder, synced)
        system.replace(self.folder, folder)
        self.folder = folder
        self._note = None
        (folder / _NOTE_NAME).unlink(missing_ok=True)
        system.sync_directory(folder.parent)

    def remove(self) -> None:
        with suppress(OSError):
            self._end_sync()  # Windows cannot delete an open file
        system.remove_folder(self.folder)
