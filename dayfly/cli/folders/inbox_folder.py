"""The folder of an inbox. A download goes to a hidden name, and gets its place only when it is whole.

The state names each step before it is taken, so after a crash or a power cut every file is known as saved or
as not saved. Files go through the steps in groups (`begin`, `download` for each, `place`), which share syncs
and commits.
"""

import errno
import hashlib
import os
import re
import shutil
import sqlite3
import stat
import threading
from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from itertools import chain, count
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from dayfly.cli.folders.group_sync import GroupSync
from dayfly.cli.folders.inbox_rules import Version, is_later, numbered
from dayfly.cli.folders.inbox_state import Begun, InboxState, Saved
from dayfly.cli.folders.saving import (
    BadPath,
    has_content,
    id_parts,
    is_link,
    obstacle,
    path_under,
    save_under,
)
from dayfly.cli.table import byte_size
from dayfly.client import Client, FileView
from dayfly.client.files.download import is_private, part_path, set_time
from dayfly.client.progress import FORGET_AFTER_MS
from storage import system

_STAGE = re.compile(r"\.dayfly-[0-9a-f]{16}", re.IGNORECASE)


class Placed(NamedTuple):
    """A file that has got its path. `why` is set if it had to go beside another."""

    saved: Saved
    why: str


class Download(NamedTuple):
    """A download that has begun. `wanted` is its path, with other folders where files are in the way."""

    version: Version
    wanted: str
    begun: Begun


class InboxFolder:
    """Saves versions in the folder, and records them in the state.

    Threads may work on different names at once. Methods raise OSError and sqlite3.Error.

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

    def needs(self, version: Version, is_retracted: Callable[[str], bool] = lambda _: False) -> bool:
        """Whether to download it. If not, the state takes note of it. `is_retracted` takes a record's id."""
        if any(map(_STAGE.match, id_parts(version.wanted))):
            raise BadPath("the inbox uses this name for its downloads")
        with self._lock:
            self._settle(version.name)
            old = self._state.saved(version.name)
        if old is not None and not is_later(version, old):
            known = replace(old, until_ms=max(old.until_ms, version.expires_at))
        elif (
            old is not None
            and old.sha256 == version.sha256
            and self._still_counts(old, version, is_retracted)
        ):
            known = _entry(version, old, old.wanted, old.number, old.ours)
            self._update(old, version)
        else:
            wanted = self._around_files(version.wanted)
            if not self._is_there(version, wanted):
                return True
            known = _entry(version, old, wanted, 1, ours=False)
        if known != old:
            with self._lock, self._state.transaction(sync=False):
                self._state.save(known)
        return False

    def _still_counts(self, old: Saved, version: Version, is_retracted: Callable[[str], bool]) -> bool:
        """Return whether `old` stands for this version, which has the same bytes.

        A deleted file comes back only if somebody sends it again after it has expired or was retracted.
        """
        if os.path.lexists(self.root / old.path):
            return True
        return version.time_stamp < old.until_ms and not is_retracted(old.id)

    def _update(self, old: Saved, version: Version) -> None:
        """Give a saved file the time and the privacy of a new version with the same bytes."""
        with suppress(OSError):  # it is deleted, or the disk has no modes
            path = path_under(self.root, old.path)
            status = path.lstat()
            is_too_open = is_private(version.mode) and not is_private(status.st_mode)
            differs = is_too_open or version.mtime_ms not in (None, status.st_mtime_ns // 1_000_000)
            if old.ours and differs and has_content(path, old.size, old.sha256):
                set_time(path, version.mtime_ms)
                if is_too_open:
                    path.chmod(status.st_mode & 0o700)

    def _is_there(self, version: Version, wanted: str) -> bool:
        with self._lock:
            if any(other.name != version.name for other in self._state.saved_at(wanted)):
                return False
        return has_content(path_under(self.root, wanted), version.size, version.sha256)

    def _around_files(self, wanted: str) -> str:
        """Number each folder of the path whose name a file has. A link is left for `path_under` to refuse."""
        *folders, last = wanted.split("/")
        head = ""
        for folder in folders:
            paths = (numbered(head + folder, number) for number in count(1))
            head = next(path for path in paths if not _is_file(os.path.join(self.root, path))) + "/"
        return head + last

    def begin(self, versions: Sequence[Version]) -> list[Download]:
        downloads = list[Download]()
        with self._lock, self._state.transaction(sync=False):
            self._check()
            for version in versions:
                wanted = self._around_files(version.wanted)
                folder, slash, _ = wanted.rpartition("/")
                key = hashlib.sha256(version.name.encode()).hexdigest()[:16]
                begun = Begun(version.name, f"{folder}{slash}.dayfly-{key}", version.sha256)
                earlier = self._state.begun(version.name)
                if earlier != begun:
                    if earlier is not None:
                        self.discard(version.name)
                    self._state.begin(begun)
                downloads.append(Download(version, wanted, begun))
        return downloads

    def group_sync(self, downloads: Sequence[Download]) -> GroupSync:
        """Prepare the sync for `place`. Call this before the first `download`, and close the result."""
        new_files = list[Path]()
        for _, _, begun in downloads:
            stage = self.root / begun.stage
            if not os.path.lexists(stage) and not os.path.lexists(part_path(stage, begun.sha256)):
                new_files.append(stage)
        return GroupSync(self.root, new_files)

    def download(self, client: Client, download: Download, file: FileView, data: bytes | None = None) -> None:
        """Download a file to its hidden name. After NodeRefused or NodeUnreachable, it can be resumed."""
        self._check()
        version, _, begun = download
        stage = path_under(self.root, begun.stage)
        is_too_open = is_private(version.mode) and stage.exists() and not is_private(stage.stat().st_mode)
        if data is not None or is_too_open or not has_content(stage, version.size, version.sha256):
            if data is None:
                _check_room(stage, version)
            save_under(client, file, self.root, begun.stage, force=True, sync=False, data=data)

    def place(self, downloads: Sequence[Download], group: GroupSync) -> dict[Version, Placed | Exception]:
        """Give finished downloads their paths. Bytes are durable first, then paths, then the state."""
        results = dict[Version, Placed | Exception]()
        ready = list[tuple[Download, Saved | None, tuple[int, ...] | None]]()
        synced = group.sync(group.new_files & {self.root / each.begun.stage for each in downloads})
        for download in downloads:
            try:
                stage = path_under(self.root, download.begun.stage)
                if stage not in synced:
                    _flush(stage)
                with self._lock:
                    old = self._state.saved(download.version.name)
                # Hashing can take long, so it is done without the lock, and the file is looked at once more.
                ready.append((download, old, self._stamp_if_unchanged(old) if old and old.ours else None))
            except OSError as error:
                results[download.version] = error
        with self._lock:
            # The group shares one sync of the state. But a rename can take the path of a later file, so each
            # path is chosen again. Only a changed choice needs a sync of its own.
            with suppress(OSError, sqlite3.Error), self._state.transaction():
                for download, old, stamp in ready:
                    self._choose_path(download, old, stamp)
            for download, old, stamp in ready:
                try:
                    chosen = self._choose_path(download, old, stamp)
                    stage = path_under(self.root, download.begun.stage)
                    system.replace(stage, path_under(self.root, chosen.saved.path))
                    results[download.version] = chosen
                except (OSError, sqlite3.Error) as error:
                    results[download.version] = error
            placed = [each.saved for each in results.values() if isinstance(each, Placed)]
            folders = {(self.root / saved.path).parent for saved in placed}
            for folder in folders - group.sync(folders):
                with suppress(OSError):  # not every file system can
                    system.sync_directory(folder)
            with self._state.transaction():
                for saved in placed:
                    self._state.save(saved)
                    self._state.end(saved.name)
        return results

    def _choose_path(self, download: Download, old: Saved | None, stamp: tuple[int, ...] | None) -> Placed:
        """Choose where a download goes, and note in the state that only its rename remains."""
        self._check()
        version, wanted, begun = download
        why = ""
        if old and stamp and stamp == _stamp(self.root / old.path):
            saved = _entry(version, old, old.wanted, old.number, ours=True)
            with suppress(OSError):  # a private file stays private; FAT has no modes
                bits = 0o700 if is_private(version.mode) else 0o777
                stage = path_under(self.root, begun.stage)
                stage.chmod((self.root / old.path).stat().st_mode & bits)
        else:
            moved = version._replace(wanted=wanted)
            saved = _entry(version, old, wanted, self._free_number(moved), ours=True)
            if saved.number > 1:
                why = self._why_beside(moved, old)
            elif wanted != version.wanted:
                why = "a file has the name of its folder"
        if (renaming := replace(begun, renaming=saved)) != self._state.begun(version.name):
            self._state.begin(renaming)
        return Placed(saved, why)

    def _stamp_if_unchanged(self, old: Saved) -> tuple[int, ...] | None:
        try:
            path = path_under(self.root, old.path)
        except NotADirectoryError:
            return None
        stamp = _stamp(path)
        return stamp if has_content(path, old.size, old.sha256) else None

    def _free_number(self, version: Version) -> int:
        def is_free(number: int) -> bool:
            path = numbered(version.wanted, number)
            others = (each for each in self._state.saved_at(path) if each.name != version.name)
            return not os.path.lexists(self.root / path) and all(each.path != path for each in others)

        return next(filter(is_free, chain([1], count(self._state.last_number(version.wanted) + 1))))

    def _why_beside(self, version: Version, old: Saved | None) -> str:
        what = obstacle(self.root / version.wanted)
        if what:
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
            begun = self._state.begun(name)
            if begun is None:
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
    return Saved(
        name=version.name,
        id=version.id,
        time_stamp=version.time_stamp,
        digest=version.digest,
        until_ms=until_ms,
        size=version.size,
        sha256=version.sha256,
        wanted=wanted,
        number=number,
        path=numbered(wanted, number),
        ours=ours,
    )


def _is_file(path: str) -> bool:
    try:
        status = os.lstat(path)
    except OSError:
        return False
    return not stat.S_ISDIR(status.st_mode) and not is_link(status)


def _flush(path: Path) -> None:
    fd = system.open_file(path, os.O_RDWR)
    try:
        system.flush(fd)
    finally:
        os.close(fd)


def _stamp(path: Path) -> tuple[int, ...] | None:
    try:
        status = path.lstat()
    except FileNotFoundError:
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def _check_room(stage: Path, version: Version) -> None:
    """Raise OSError if the file does not fit. Each attempt would fill the disk, and fail those that do."""
    usage = shutil.disk_usage(next(folder for folder in stage.parents if folder.exists()))
    part = part_path(stage, version.sha256)
    missing = version.size - (part.lstat().st_size if part.exists() else 0)
    if usage.total and missing > usage.free:  # some network file systems report only zeros
        raise OSError(errno.ENOSPC, f"the disk has no room for its {byte_size(version.size)}")
