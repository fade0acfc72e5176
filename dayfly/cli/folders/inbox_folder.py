"""The folder of an inbox. A download goes to a hidden name, and gets its place only when it is whole.

The state names each step before it is taken, so after a crash every file is known as saved or as not saved.
"""

import errno
import hashlib
import os
import re
import shutil
import threading
from collections.abc import Callable, Container
from contextlib import suppress
from itertools import chain, count
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from dayfly.cli.folders.inbox_rules import Version, is_later, numbered
from dayfly.cli.folders.inbox_state import Begun, InboxState, Saved
from dayfly.cli.folders.saving import BadPath, has_content, id_parts, obstacle, path_under, save_under
from dayfly.cli.table import byte_size
from node.client import Client, FileView
from node.client.download import part_path
from node.client.progress import FORGET_AFTER_MS
from storage import system

_STAGE = re.compile(r"\.dayfly-[0-9a-f]{16}", re.IGNORECASE)


class Placed(NamedTuple):
    """`why` is set if the file had to go beside another."""

    saved: Saved
    why: str


class InboxFolder:
    """Threads may work on different names at once. Methods raise OSError and sqlite3.Error.

    `check` raises OSError while the folder is away. It precedes each write, and each conclusion from a
    missing file.
    """

    def __init__(self, root: Path, state: InboxState, check: Callable[[], None] = lambda: None) -> None:
        self._check = check
        self.root = root
        self._state = state
        self._lock = threading.RLock()
        for name in state.begun_names():
            with suppress(OSError):  # reported when the name is tried again
                self._settle(name)

    def close(self) -> None:
        with self._lock:
            self._state.close()

    def needs(self, version: Version) -> bool:
        """Whether to download it. If not, the state takes note of it."""
        if any(map(_STAGE.match, id_parts(version.wanted))):
            raise BadPath("the inbox uses this name for its downloads")
        with self._lock:
            self._settle(version.name)
            old = self._state.saved(version.name)
        if old is not None and not is_later(version, old):
            known = replace(old, until_ms=max(old.until_ms, version.expires_at))
        elif old is not None and old.sha256 == version.sha256 and self._still_counts(old, version):
            known = _entry(version, old, old.wanted, old.number, old.ours)
        elif self._is_there(version):
            known = _entry(version, old, version.wanted, 1, ours=False)
        else:
            return True
        if known != old:
            with self._lock:
                self._state.save(known)
        return False

    def _still_counts(self, old: Saved, version: Version) -> bool:
        """A deleted file comes back only if somebody sends it again after it has expired."""
        return version.time_stamp < old.until_ms or os.path.lexists(self.root / old.path)

    def _is_there(self, version: Version) -> bool:
        with self._lock:
            if any(other.name != version.name for other in self._state.saved_at(version.wanted)):
                return False
        return has_content(path_under(self.root, version.wanted), version.size, version.sha256)

    def save(self, client: Client, version: Version, file: FileView) -> Placed:
        """Also raises NodeRefused and NodeUnreachable, after which the download can be resumed."""
        folder, slash, _ = version.wanted.rpartition("/")
        key = hashlib.sha256(version.name.encode()).hexdigest()[:16]
        begun = Begun(version.name, f"{folder}{slash}.dayfly-{key}", version.sha256)
        with self._lock:
            self._check()
            if self._state.begun(version.name) != begun:
                self.discard(version.name)
                self._state.begin(begun)
        stage = path_under(self.root, begun.stage)
        if not has_content(stage, version.size, version.sha256):
            _check_room(stage, version)
            save_under(client, file, self.root, begun.stage, force=True)
        return self._place(version, begun)

    def _place(self, version: Version, begun: Begun) -> Placed:
        with self._lock:
            old = self._state.saved(version.name)
        # Hashing can take long, so it is done without the lock, and the file is looked at once more.
        stamp = self._stamp_if_unchanged(old) if old and old.ours else None
        with self._lock:
            self._check()
            stage, why = path_under(self.root, begun.stage), ""
            if old and stamp and stamp == _stamp(self.root / old.path):
                saved = _entry(version, old, old.wanted, old.number, ours=True)
                with suppress(OSError):  # a private file stays private; FAT has no modes
                    shutil.copymode(self.root / old.path, stage)
            else:
                saved = _entry(version, old, version.wanted, self._free_number(version), ours=True)
                why = self._why_beside(version, old) if saved.number > 1 else ""
            self._state.begin(replace(begun, renaming=saved))
            system.replace(stage, path_under(self.root, saved.path))
            with suppress(OSError):  # not every file system can
                system.sync_directory(stage.parent)
            self._state.save(saved)
            self._state.end(version.name)
        return Placed(saved, why)

    def _stamp_if_unchanged(self, old: Saved) -> tuple[int, ...] | None:
        path = path_under(self.root, old.path)
        stamp = _stamp(path)
        return stamp if has_content(path, old.size, old.sha256) else None

    def _free_number(self, version: Version) -> int:
        def is_free(number: int) -> bool:
            path = numbered(version.wanted, number)
            others = (each for each in self._state.saved_at(path) if each.name != version.name)
            return not os.path.lexists(self.root / path) and all(each.path != path for each in others)

        return next(filter(is_free, chain([1], count(self._state.last_number(version.wanted) + 1))))

    def _why_beside(self, version: Version, old: Saved | None) -> str:
        if what := obstacle(self.root / version.wanted):
            return f"{version.wanted} is {what}"
        if old and old.ours and os.path.lexists(self.root / old.path):
            return f"{old.path} was changed here"
        return f"another file has the name {version.wanted}"

    def _settle(self, name: str) -> None:
        """Find out whether a rename that was about to happen did."""
        self._check()
        begun = self._state.begun(name)
        if begun is None or begun.renaming is None:
            return
        if os.path.lexists(path_under(self.root, begun.stage)):
            self._state.begin(replace(begun, renaming=None))
        else:
            self._state.save(begun.renaming)
            self._state.end(name)

    def discard(self, name: str) -> None:
        """Delete what an unfinished download has left."""
        with self._lock:
            self._settle(name)
            if (begun := self._state.begun(name)) is None:
                return
            with suppress(OSError):  # a link or a file has taken the place of its folder
                stage = path_under(self.root, begun.stage)
                stage.unlink(missing_ok=True)
                part_path(stage, begun.sha256).unlink(missing_ok=True)
            self._state.end(name)

    def discard_all_but(self, names: Container[str]) -> None:
        with self._lock:
            for name in self._state.begun_names():
                if name not in names:
                    self.discard(name)

    def prune(self, now_ms: int) -> int:
        """Forget files that are gone from both the nodes and the folder. Return how many remain."""
        with self._lock:
            self._check()
            entries = self._state.all_saved()
            expired = (each for each in entries if each.until_ms + FORGET_AFTER_MS < now_ms)
            gone = [each.name for each in expired if not os.path.lexists(self.root / each.path)]
            self._state.forget(gone)
        return len(entries) - len(gone)


def _entry(version: Version, old: Saved | None, wanted: str, number: int, ours: bool) -> Saved:
    until_ms = max(version.expires_at, old.until_ms if old else 0)
    record = version.name, version.id, version.time_stamp, version.digest, until_ms
    return Saved(*record, version.size, version.sha256, wanted, number, numbered(wanted, number), ours)


def _stamp(path: Path) -> tuple[int, ...] | None:
    try:
        status = path.lstat()
    except FileNotFoundError:
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def _check_room(stage: Path, version: Version) -> None:
    """Otherwise each attempt would fill the disk, and make the files fail that do fit."""
    usage = shutil.disk_usage(next(folder for folder in stage.parents if folder.exists()))
    part = part_path(stage, version.sha256)
    missing = version.size - (part.lstat().st_size if part.exists() else 0)
    if usage.total and missing > usage.free:  # some network file systems report only zeros
        raise OSError(errno.ENOSPC, f"the disk has no room for its {byte_size(version.size)}")
