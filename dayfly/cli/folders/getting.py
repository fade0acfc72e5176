"""`dayfly get DIR/`: save the files and folders under a prefix, with their modes and times."""

import errno
import os
import stat
import threading
from collections import Counter
from collections.abc import Generator, Iterable
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from dayfly.cli.folders.batch import FileWorkers
from dayfly.cli.folders.contents import Contents
from dayfly.cli.folders.saving import BadPath, folded, has_content, is_link, obstacle, path_under, save_under
from dayfly.client import Client, FileView, NodeRefused, NodeUnreachable
from dayfly.client.files.download import read_small, set_time, small_batches
from dayfly.client.request import RESPONSE_TIMEOUT_S
from dayfly.client.transfer import STALL_S, FileTransfer, OnFileProgress, Outages
from node.process.terminal import tell
from validator.folder_index import IndexedFile, IndexedFolder


@dataclass
class SavedFolder:
    """What became of a folder.

    Attributes:
        results: how many files are `saved` and `unchanged`.
        size: the bytes of the saved ones.
        problems: why a name was not saved.
        told: the names among them that were reported at once.
        stop: the error that ended the work early.
    """

    results: Counter[str] = field(default_factory=Counter[str])
    size: int = 0
    problems: dict[str, str] = field(default_factory=dict[str, str])
    told: set[str] = field(default_factory=set[str])
    stop: BaseException | None = None


class _SmallFiles:
    """Downloads small files ahead of their turn, a group at a time. Threads may share it."""

    def __init__(self, transfer: FileTransfer, files: dict[str, IndexedFile], root: Path) -> None:
        self._transfer = transfer
        self._root = root
        self._lock = threading.Lock()
        self._data: dict[str, bytes] = {}
        # By name, the group that has not been asked for yet.
        self._groups = {
            file.name: group for group in small_batches(map(_view, files.values())) for file in group
        }

    def take(self, name: str) -> bytes | None:
        """Return the bytes of a file, or None if it has to be downloaded on its own."""
        with self._lock:
            group = self._groups.get(name)
            if group:
                for file in group:
                    del self._groups[file.name]
                # If several paths have one id, the bytes go to the one whose hash was checked.
                lacking = {file.id: file for file in group if self._is_lacking(file)}
                found = read_small(self._transfer, lacking.values())
                self._data |= {lacking[id].name: data for id, data in found.items()}
            return self._data.pop(name, None)

    def _is_lacking(self, file: FileView) -> bool:
        try:
            return not has_content(path_under(self._root, file.name), file.size, file.sha256)
        except OSError:  # reported in the file's own turn
            return False


def _view(file: IndexedFile) -> FileView:
    return FileView(
        id=file.id,
        name=file.path,
        size=file.size,
        type="",
        sha256=file.sha256,
        time_stamp=0,
        expires_at=0,
        chunks=0,
        chunks_here=0,
    )


class _Downloads:
    """Saves the files of one folder. Threads may share it."""

    def __init__(self, client: Client, contents: Contents, root: Path, force: bool) -> None:
        self._client = client
        self._contents = contents
        self._root = root
        self._force = force
        self._done = {name: threading.Event() for name in contents.files}
        self._twins = _twins(contents.files)
        self._small = _SmallFiles(self._transfer(), contents.files, root)
        self._outages = Outages(self._tell_wait)
        self._wait_told = threading.Lock()  # taken once, and never released
        self._lacks_source = False

    def save(self, name: str, move: OnFileProgress) -> str:
        """Save one file, and return `saved` or `unchanged`."""
        file = self._contents.files[name]
        try:
            path = path_under(self._root, name)
            self._check_twins(name, path)
            if has_content(path, file.size, file.sha256):
                _describe(path, _allowed_mode(path, file.mode, self._force), file.mtime_ms)
                return "unchanged"
            self._download(name, file, move)
            return "saved"
        finally:
            self._done[name].set()

    def _transfer(self) -> FileTransfer:
        return FileTransfer(self._client.addresses, RESPONSE_TIMEOUT_S, None, self._client.transport)

    def _check_twins(self, name: str, path: Path) -> None:
        """Raise BadPath if this disk takes the name for an earlier one."""
        twin = self._twins.get(name)
        while twin is not None:
            self._done[twin].wait()  # It has begun, because a batch keeps the order.
            if _is_same(path, self._root / twin):
                raise BadPath(f"this disk takes it for {self._contents.prefix}{twin}")
            twin = self._twins.get(twin)

    def _download(self, name: str, file: IndexedFile, move: OnFileProgress) -> None:
        data = self._small.take(name)
        if data is None and self._lacks_source:
            self._check_source(file)
        try:
            save_under(
                self._client,
                _view(file),
                self._root,
                name,
                force=self._force,
                on_progress=move,
                mode=file.mode,
                mtime_ms=file.mtime_ms,
                data=data,
                outages=self._outages,
            )
        except NodeRefused as refused:
            if refused.code == "no-source":
                self._lacks_source = True
            raise

    def _check_source(self, file: IndexedFile) -> None:
        """Raise NodeRefused if every node that answers says that the file has no source.

        A download would wait some seconds for one, and an earlier file has done that in vain.
        """
        transfer = self._transfer()
        is_lost = False
        for address in self._client.transport.health.candidates(self._client.addresses):
            transfer.address = address
            try:
                view = transfer.availability(file.id)
            except NodeRefused, NodeUnreachable:
                continue
            # In a large cluster, a node behind the peers may have the file without anybody saying so.
            if not view.chunks_lost or (view.nodes_unlisted and len(view.nodes) > 1):
                return
            is_lost = True
        if is_lost:
            raise NodeRefused(503, "no-source", "parts of this file are on no linked node")

    def _tell_wait(self, error: Exception) -> None:
        if self._wait_told.acquire(blocking=False):
            tell(f"trying again for up to {STALL_S:.0f} s: {error}")


def save_contents(
    client: Client, contents: Contents, root: Path, force: bool, draw: OnFileProgress | None
) -> SavedFolder:
    """Save `contents` in the folder `root`. Raises OSError if that cannot be made."""
    saved = SavedFolder()
    problems = dict(contents.problems)
    downloads = _Downloads(client, contents, root, force)
    sizes = {name: file.size for name, file in contents.files.items()}
    with _writable(root, contents.folders):
        modes = _make_folders(root, contents.folders, force, problems)
        try:
            for name, result in FileWorkers("download", sizes, draw).run(downloads.save):
                if isinstance(result, Exception):
                    problems[name] = _reason(client, result)
                    if not isinstance(result, OSError):  # Such a failure may have taken long.
                        tell(f"left out {contents.prefix}{name}: {problems[name]}")
                        saved.told.add(contents.prefix + name)
                    continue
                saved.results[result] += 1
                if result == "saved":
                    saved.size += sizes[name]
            _finish_folders(root, contents.folders, modes)
        except BaseException as error:
            saved.stop = error
    saved.problems = {contents.prefix + name: why for name, why in problems.items()}
    return saved


@contextmanager
def _writable(root: Path, folders: list[IndexedFolder]) -> Generator[None]:
    """Lend the owner the right to write to an existing `root`, which an earlier `get` may have taken."""
    mode = None
    if any(not folder.path and folder.mode is not None for folder in folders):
        with suppress(OSError):
            status = root.stat()
            if stat.S_ISDIR(status.st_mode) and status.st_mode & 0o700 != 0o700:
                root.chmod(stat.S_IMODE(status.st_mode) | 0o700)
                mode = stat.S_IMODE(status.st_mode)
    try:
        yield
    finally:
        if mode is not None:
            with suppress(OSError):
                root.chmod(mode)


def _finish_folders(root: Path, folders: list[IndexedFolder], modes: dict[str, int | None]) -> None:
    """Set the modes and times of the folders, the deepest first.

    Saving a file changes its folder's time, and a folder's mode may shut out those below it.
    """
    for folder in reversed(folders):
        if folder.path in modes:
            with suppress(OSError):
                path = path_under(root, folder.path) if folder.path else root.resolve()
                _describe(path, modes[folder.path], folder.mtime_ms)


def _make_folders(
    root: Path, folders: list[IndexedFolder], force: bool, problems: dict[str, str]
) -> dict[str, int | None]:
    """Return the final mode of each folder that is there now. Until then, its owner may write to it.

    A `root` that exists keeps its mode, because it may be the user's home.
    """
    modes = dict[str, int | None]()
    own = next((folder.mode for folder in folders if not folder.path), None)
    root.parent.mkdir(parents=True, exist_ok=True)
    modes[""] = own if _make_folder(root, own) else None
    if not root.is_dir():
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST))
    for folder in filter(lambda folder: folder.path, folders):
        try:
            path = path_under(root, folder.path)
            path.parent.mkdir(parents=True, exist_ok=True)
            is_new = _make_folder(path, folder.mode)
            what = obstacle(path)
            if what != "a folder":
                raise OSError(errno.ENOTDIR, f"{folder.path} is {what or 'a file, not a folder'}")
            mode = _allowed_mode(path, folder.mode, force or is_new)
            modes[folder.path] = mode
            _describe(path, None if mode is None else mode | 0o700, None)
        except OSError as error:
            problems[f"{folder.path}/"] = error.strerror or str(error)
    return modes


def _make_folder(path: Path, mode: int | None) -> bool:
    """Make a folder unless it exists, and return whether it is new."""
    try:
        path.mkdir(0o777 if mode is None else mode | 0o700)
    except FileExistsError:
        return False
    return True


def _allowed_mode(path: Path, mode: int | None, force: bool) -> int | None:
    """Return the mode to set. Without `force`, what is private stays so, and nobody gains write access."""
    if mode is None or force:
        return mode
    present = path.lstat().st_mode
    return mode & (0o755 | present if present & 0o077 else 0o700)


def _describe(path: Path, mode: int | None, mtime_ms: int | None) -> None:
    """Set what differs. A link is left alone, and so is what the disk or another owner does not allow."""
    status = path.lstat()
    if is_link(status) or (stat.S_ISREG(status.st_mode) and status.st_nlink > 1):
        return
    if mtime_ms is not None and status.st_mtime_ns // 1_000_000 != mtime_ms:
        set_time(path, mtime_ms)
    if mode is not None and status.st_mode & 0o777 != mode:
        if stat.S_ISDIR(status.st_mode):
            mode |= status.st_mode & stat.S_ISGID  # A shared folder passes on its group by this bit.
        with suppress(OSError):
            path.chmod(mode)


def _twins(names: Iterable[str]) -> dict[str, str]:
    """Map each name to the last one before it that macOS and Windows take for the same, if there is one."""
    last = dict[str, str]()
    earlier = dict[str, str]()
    for name in names:
        each = folded(name)
        if each in last:
            earlier[name] = last[each]
        last[each] = name
    return earlier


def _is_same(one: Path, other: Path) -> bool:
    try:
        return os.path.samestat(one.lstat(), other.lstat())
    except FileNotFoundError, NotADirectoryError:
        return False


def _reason(client: Client, error: Exception) -> str:
    """Return why one file has failed. Raise `error` if the other files would fail too."""
    if isinstance(error, FileExistsError):
        return "a different file is there; replace it with --force"
    if isinstance(error, OSError):
        return error.strerror or str(error)
    if isinstance(error, NodeRefused) and error.status != 401 and error.code != "files-off":
        return str(error)
    if isinstance(error, NodeUnreachable):
        client.show("/v1/node")  # raises unless only this file's bytes were missing or wrong
        return str(error)
    raise error
