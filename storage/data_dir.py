"""Manage the data directory, in which a node saves its data. Only one process can use a data directory.

    dayfly.lock                              locked while a node uses the directory
    journal.sqlite, journal.sqlite-wal       the saved records (the journal)
    journal-damaged-20261121T120000.sqlite   a damaged journal, renamed at that time (UTC)
    journal-restored.sqlite                  its replacement, before it gets the name of the journal
    files/                                   the bytes of files (storage/files)
    peers.json                               addresses of peers
    name.txt                                 the name that the node has chosen for itself
    signature.txt                            name of the validator that the records have passed

If a journal is damaged, the node replaces it with a new one.
"""

import contextlib
import errno
import fcntl
import os
from datetime import UTC, datetime
from pathlib import Path

LOCK_NAME = "dayfly.lock"
JOURNAL_NAME = "journal.sqlite"
RESTORED_NAME = "journal-restored.sqlite"
PEERS_NAME = "peers.json"
SIGNATURE_NAME = "signature.txt"
NODE_FILE_NAME = "name.txt"
PARTIAL_SUFFIX = ".partial"
"""The end of a file's name while the file is still being written. A complete file gets its real name."""
# If the node is killed before that, it removes the incomplete file at the next start.

LOG_SUFFIX = "-wal"
"""The end of the name of the file in which SQLite keeps its latest changes, the write-ahead log."""


TEXT_BYTES_MAX = 128
"""How many bytes to read at most from a file that has only one line. Dayfly writes fewer."""


class StoreUnusable(OSError):
    """Raised if the node cannot use its data directory or the saved records in it. The text says why. No file
    has been changed."""


# The process writes its id into the locked file, so that the error message of a second process can name it.
# The kernel removes the lock when the process ends.
class DataDir:
    """The folder in which a node saves its data. No other process can use it until `release` is called.

    Args:
        path: the folder. If it does not exist, it is created, and only this user can read it.

    Raises:
        StoreUnusable: another process uses the folder, or this process cannot create it or write to it.
    """

    def __init__(self, path: Path) -> None:
        self.path = path.absolute()
        try:
            self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._lock = os.open(self.path / LOCK_NAME, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
        except OSError as exc:
            raise _unusable(self.path, exc) from exc
        try:
            self._claim()
        except BaseException:  # also after Ctrl-C
            os.close(self._lock)
            raise

    def _claim(self) -> None:
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            pid = os.pread(self._lock, 20, 0).decode("ascii", "replace").strip()
            owner = f"process {pid}" if pid.isdigit() else "another process"
            raise StoreUnusable(
                f"the data directory {self.path} is in use by {owner}; each node needs its own directory"
            ) from None
        except OSError as exc:
            raise _unusable(self.path, exc) from exc
        # On a full disk the process id cannot be written. The lock still works.
        with contextlib.suppress(OSError):
            os.ftruncate(self._lock, 0)
            os.pwrite(self._lock, f"{os.getpid()}\n".encode(), 0)
        try:
            self._check_writable()
        except OSError as exc:
            raise _unusable(self.path, exc) from exc

    def _check_writable(self) -> None:
        """Prepare the folder for this process: remove incomplete files, and check that this user can write
        there."""
        for name in (JOURNAL_NAME, RESTORED_NAME, PEERS_NAME, SIGNATURE_NAME, NODE_FILE_NAME):
            remove_partial(partial_of(self.path / name))
        if not os.access(self.path, os.W_OK | os.X_OK):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(self.path))
        # Other users must not read the saved records.
        for suffix in ("", LOG_SUFFIX):
            with contextlib.suppress(FileNotFoundError):
                _make_private(f"{self.journal}{suffix}")

    @property
    def journal(self) -> Path:
        """Path of the journal, the SQLite file with the saved records. The file may not exist yet."""
        return self.path / JOURNAL_NAME

    @property
    def restored(self) -> Path:
        """Path of a new journal (the file with the saved records) that is going to replace a damaged one."""
        return self.path / RESTORED_NAME

    # If the node is killed in between, it completes the replacement at the next start.
    def swap(self, wall_ms: int) -> Path | None:
        """Replace the damaged database of records with the restored database, if one is ready.

        The damaged file is renamed. Return its new path, or None if no file was replaced.

        `wall_ms` is the current time in Unix milliseconds. It becomes part of the damaged file's new name.
        """
        if not self.restored.exists():
            return None
        aside = self._aside(wall_ms)
        moved = None
        # Rename the log first. If it stayed behind, SQLite would apply it to the new journal.
        for suffix in (LOG_SUFFIX, ""):
            with contextlib.suppress(FileNotFoundError):
                os.rename(f"{self.journal}{suffix}", f"{aside}{suffix}")
                moved = aside
        os.rename(self.restored, self.journal)
        sync_directory(self.path)
        return moved

    def release(self) -> None:
        """Unlock the folder, so that another process can use it."""
        os.close(self._lock)

    def _aside(self, wall_ms: int) -> Path:
        time = datetime.fromtimestamp(wall_ms / 1000, UTC).strftime("%Y%m%dT%H%M%S")
        number = 1
        while True:
            mark = time if number == 1 else f"{time}-{number}"
            aside = self.path / f"journal-damaged-{mark}.sqlite"
            if not aside.exists() and not Path(f"{aside}{LOG_SUFFIX}").exists():
                return aside
            number += 1


def partial_of(path: Path) -> Path:
    """Return the temporary path under which a file is written before it is renamed to `path`."""
    return path.with_name(path.name + PARTIAL_SUFFIX)


def remove_partial(partial: Path) -> None:
    """Remove an incomplete file. SQLite may have created extra files beside it; remove them, too."""
    for suffix in ("", LOG_SUFFIX, "-journal"):
        partial.with_name(partial.name + suffix).unlink(missing_ok=True)


def create_private(path: Path) -> int:
    """Create an empty file that only this user can read, and return its open file descriptor. Raises OSError
    if the file exists."""
    return os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW, 0o600)


def _make_private(path: str) -> None:
    """Check that this user can write to a file, and stop other users from reading it."""
    fd = os.open(path, os.O_RDWR)
    try:
        with contextlib.suppress(PermissionError):  # another user's file, or no permissions here
            os.fchmod(fd, 0o600)
    finally:
        os.close(fd)


def sync_directory(path: Path) -> None:
    """Call `fsync` on a folder, so that new or renamed files in it survive a power cut."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def _unusable(path: Path, exc: OSError) -> StoreUnusable:
    """Return the error that tells the user why the data directory cannot be used."""
    reason = {
        errno.EACCES: f"user {os.geteuid()} cannot write to the directory; make this user its owner",
        errno.EPERM: f"user {os.geteuid()} cannot write to the directory; make this user its owner",
        errno.EROFS: "it is on a read-only file system",
        errno.ENOTDIR: "it is not a directory",
        errno.EEXIST: "it is not a directory",
        errno.ELOOP: "a file in the directory is a symbolic link; remove the link",
        errno.ENOSPC: "its disk is full",
    }.get(exc.errno or 0, exc.strerror or str(exc))
    at = f" ({exc.filename})" if exc.filename and str(exc.filename) != str(path) else ""
    return StoreUnusable(f"the data directory {path} cannot be used: {reason}{at}")


def read_text(path: Path) -> str:
    """Return the text of a small file, which has one line. Do not follow a symbolic link.

    Raises:
        OSError: the file cannot be read.
    """
    with open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW), "rb") as file:
        return file.read(TEXT_BYTES_MAX).decode(errors="surrogateescape").strip()


def replace_file(path: Path, data: bytes) -> None:
    """Replace the content of a file safely. After a power cut, the file has either the old or the new
    content.

    Raises:
        OSError: the new content could not be written. The file still has the old content.
    """
    partial = partial_of(path)
    try:
        partial.unlink(missing_ok=True)
        with open(create_private(partial), "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        partial.rename(path)
    except OSError:
        with contextlib.suppress(OSError):
            partial.unlink()
        raise
    sync_directory(path.parent)
