"""Sync a group of small files with one `syncfs`, because a hard disk needs about 10 ms for each sync."""

import os
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from storage import system
from storage.files.batch import SYNCFS_BLOBS_MIN


class GroupSync:
    """Syncs the file system of `root`, if that is safe there and the group has enough files.

    Create it before the files are written: `syncfs` reports the errors since its descriptor was opened, and
    can miss earlier ones. So it vouches only for the bytes of `new_files`, of which nothing is written yet.
    """

    def __init__(self, root: Path, new_files: Collection[Path]) -> None:
        self.new_files = frozenset(new_files)
        self._fd: int | None = None
        if len(new_files) >= SYNCFS_BLOBS_MIN and system.can_syncfs(root):
            self._fd = os.open(root, os.O_RDONLY)

    def close(self) -> None:
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None

    def sync(self, paths: Collection[Path]) -> set[Path]:
        """Return those files or folders that are durable now. The caller must sync the others one by one."""
        if self._fd is not None and len(paths) > 1:
            # An error may belong to another program's file. The single syncs tell whether it is one of these.
            with suppress(OSError):
                system.syncfs(self._fd)
                device = os.fstat(self._fd).st_dev
                return {path for path in paths if path.lstat().st_dev == device}
        return set()
