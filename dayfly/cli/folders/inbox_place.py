"""Whether the folder at an inbox's path is the one that its state describes.

The state takes a saved file that is missing for deleted by the user, which holds only in the same folder. So
nothing is written while another stands there, such as an empty mount point. Before the inbox changes to
another folder, the state forgets what that one lacks, so a wrong guess saves a file twice and loses none.

A folder is identified by its `mark`: its inode number, with its birth time or the id of its file system. A
marker file would not do, because the folder must hold nothing but the user's files.

The user must confirm another folder with `--adopt`, except in these cases:

- The folder holds a file that the inbox has saved.
- The folder was mounted over the path.
- The folder replaces one that was deleted while the inbox ran.
- The inbox had to create the folder.

FAT and some network file systems can give a folder a new identity at each mount, and XFS does when its
device gets another number. There, deleted files may come back once, and an emptied folder may need `--adopt`.
Two disks that take turns at one mount point are told apart only if their file systems have ids of their own,
as ext4 has.
"""

import errno
import os
from contextlib import suppress
from pathlib import Path

from dayfly.cli.clock import now_ms
from dayfly.cli.folders.inbox_state import Folder, InboxState, Saved
from dayfly.cli.folders.saving import has_content, path_under
from storage import system


class FolderAwayError(OSError):
    def __init__(self) -> None:
        super().__init__(errno.ENOENT, "the inbox's folder is away")


class InboxPlace:
    """Locks the folder at the inbox's path, and notices when another takes its place.

    Any thread may `check`. The other methods are for one thread, and raise OSError and sqlite3.Error.
    """

    def __init__(self, root: Path, state: InboxState) -> None:
        self._root = root
        self._state = state
        self._mark = ""  # of the folder in use; empty while there is none
        self._rejected_mark = ""  # the mark of a folder that was searched for saved files in vain
        self._lock: int | None = None
        self._is_deleted = False  # then the next folder is a new inbox, even if it gets the same inode

    def close(self) -> None:
        self._mark = ""
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None

    def check(self) -> None:
        if not self.is_here():
            raise FolderAwayError

    def is_here(self) -> bool:
        return bool(self._mark) and _mark_of(self._root) == self._mark

    def is_on_absent_disk(self) -> bool:
        known = self._state.folder()
        return known is not None and _mount_depth(self._root) < known.mount_depth

    def create(self) -> None:
        self._root.mkdir()
        self._is_deleted = True

    def enter(self, *, adopt: bool = False) -> str:
        """Lock and use the folder at the path, or return why not. With `adopt`, any folder will do."""
        with suppress(OSError):  # the disk was pulled out
            self._is_deleted |= self._lock is not None and not os.fstat(self._lock).st_nlink
        self.close()
        root = self._root
        known = self._state.folder()
        mark = _mark_of(root)
        if not mark:
            return f"waiting for {root}, which is missing; mount its disk"
        depth = _mount_depth(root)
        adopt = self._is_deleted or (adopt and (known is None or known.mark != mark))
        if known and not adopt and not self._is_known(known, mark, depth):
            advice = "mount its disk, or to use this one, run the inbox once with --adopt"
            return f"waiting: {root} is not the folder that this inbox has filled; {advice}"
        self._lock = system.lock_folder_itself(root)  # against other users' inboxes
        if adopt or (known and known.mark != mark):
            self._forget_what_is_missing()
        earlier = ""
        if known and depth == known.mount_depth:
            earlier = known.mark if adopt and mark != known.mark else known.earlier
        folder = Folder(mark, depth, earlier)
        if folder != known:
            self._state.set_folder(folder)
        self._mark = mark
        self._rejected_mark = ""
        self._is_deleted = False
        return ""

    def _is_known(self, known: Folder, mark: str, depth: int) -> bool:
        # A disk that is mounted over the folder shows that the inbox began under its mount point.
        if mark in (known.mark, known.earlier) or depth > known.mount_depth:
            return True
        if depth < known.mount_depth or mark == self._rejected_mark:
            return False
        # A folder gets another mark if it is restored, and on FAT whenever it is mounted.
        entries = self._state.all_saved() + self._being_renamed()
        self._rejected_mark = "" if any(map(self._holds, entries)) else mark
        return not self._rejected_mark

    def _being_renamed(self) -> list[Saved]:
        """Return the files that may have got their paths just before a crash."""
        begun = map(self._state.begun, self._state.begun_names())
        return [each.renaming for each in begun if each is not None and each.renaming]

    def _holds(self, saved: Saved) -> bool:
        with suppress(OSError):
            return has_content(path_under(self._root, saved.path), saved.size, saved.sha256)
        return False

    def _forget_what_is_missing(self) -> None:
        for saved in self._being_renamed():
            if self._holds(saved):
                self._state.save(saved)
            self._state.end(saved.name)
        at_ms = now_ms()

        def stays(saved: Saved) -> bool:
            if saved.until_ms < at_ms:  # it cannot be saved again, so spare the hashing
                return os.path.lexists(self._root / saved.path)
            return self._holds(saved)

        self._state.forget([each.name for each in self._state.all_saved() if not stays(each)])


def _mark_of(root: Path) -> str:
    """Return the identity of a folder, or "" if there is none. `st_dev` can change at each boot."""
    try:
        status = root.stat()
        born = getattr(status, "st_birthtime", 0)
        if born:  # macOS, BSD and Windows
            return f"{born:.6f}/{status.st_ino}"
        statvfs = getattr(os, "statvfs", None)
        return f"{statvfs(root).f_fsid if statvfs else status.st_dev}/{status.st_ino}"
    except OSError:
        return ""


def _mount_depth(root: Path) -> int:
    """Return how many parts the path of the nearest mount point has, or 0 if the drive is missing."""
    mounts = (path for path in (root, *root.parents) if os.path.exists(path) and os.path.ismount(path))
    return next((len(path.parts) for path in mounts), 0)
