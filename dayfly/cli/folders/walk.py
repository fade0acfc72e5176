"""Find the files of a folder, and what in it cannot be sent."""

import errno
import os
import stat
from collections.abc import Generator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO

from dayfly.cli.folders.saving import id_parts, is_link
from validator.size_and_time import ID_BYTES_MAX

# For an entry that has become a link or a pipe since the walk. Windows has neither flag.
_AS_WALKED = getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_NONBLOCK", 0)


@dataclass
class Tree:
    """`files` has the path and size for each name on the nodes, `left_out` the reason for each other path."""

    files: dict[str, tuple[Path, int]] = field(default_factory=dict[str, tuple[Path, int]])
    left_out: dict[Path, str] = field(default_factory=dict[Path, str])


def walk(root: Path, prefix: str) -> Tree:
    """A file's name is `prefix` and its path below `root`. Only `root` itself may be a link."""
    tree, folders = Tree(), [(root, prefix)]
    while folders:
        folder, head = folders.pop()
        try:
            entries = sorted(os.listdir(folder))
        except OSError as error:
            tree.left_out[folder] = f"cannot read the folder: {error.strerror}"
            continue
        if not entries:
            tree.left_out[folder] = "it is an empty folder, and only files travel"
        for entry in entries:
            path, name = folder / entry, head + entry
            try:
                check_name(name)
                if stat.S_ISDIR((status := path.lstat()).st_mode) and not is_link(status):
                    folders.append((path, f"{name}/"))
                else:
                    _check_regular(status)
                    tree.files[name] = path, status.st_size
            except OSError as error:
                tree.left_out[path] = error.strerror or str(error)
    return tree


def check_name(name: str) -> None:
    """Raise OSError unless a node accepts this name, and a receiver can save a file under it."""
    try:
        size = len(name.encode())
    except UnicodeEncodeError:
        raise OSError(errno.EINVAL, "its name is not UTF-8") from None
    if size > ID_BYTES_MAX:
        raise OSError(errno.EINVAL, f"its id would have {size} bytes, and at most {ID_BYTES_MAX} are allowed")
    id_parts(name)


@contextmanager
def open_regular(path: Path) -> Generator[IO[bytes]]:
    with open(path, "rb", opener=lambda name, flags: os.open(name, flags | _AS_WALKED)) as stream:
        _check_regular(os.fstat(stream.fileno()))
        yield stream


def stamp(stream: IO[bytes]) -> tuple[int, ...]:
    """Return what a write to the file, or its replacement, changes."""
    status = os.fstat(stream.fileno())
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def _check_regular(status: os.stat_result) -> None:
    if is_link(status):
        raise OSError(errno.EINVAL, "it is a symbolic link")
    if not stat.S_ISREG(status.st_mode):
        raise OSError(errno.EINVAL, "it is a device, pipe or socket")
