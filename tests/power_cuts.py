"""A model of what a power cut leaves of a folder, for code in the test's own process.

The model promises only what POSIX does: a file's sync saves its bytes, and a folder's sync saves its names.
Any other change may or may not have reached the disk. A real ext4 saves much more with each sync, so
`tests/mounts.py` cannot show that a sync is missing. The model does not see the syncs that SQLite makes.
"""

import os
import shutil
import threading
from contextlib import ExitStack, suppress
from pathlib import Path
from unittest.mock import patch

from storage import system


class PowerCuts:
    """Cuts the power before each sync of a `with` block, and at its end.

    What is in `root` when the block begins counts as durable. A state of the disk is a dict. It maps the
    inode of a file to its bytes, and (inode of a folder, name) to (inode, whether that is a folder).
    """

    def __init__(self, root):
        self._root = root
        self._lock = threading.Lock()
        self._moments = []  # of (durable state, written state)

    def __enter__(self):
        self._stack, self._open = ExitStack(), set()
        self._durable = self._written()
        self._stack.enter_context(patch.object(system, "flush", lambda fd, **_: self._sync(os.fstat(fd))))
        self._stack.enter_context(patch.object(system, "syncfs", lambda _: self._sync(None)))
        return self

    def __exit__(self, *_):
        with self._stack, self._lock:
            self._moments.append((self._durable, self._written()))

    def after(self, read):
        """Return all that `read(folder)` can find if the power fails at the end of the block."""
        return self._found(read, self._moments[-1:])

    def at_any_time(self, read):
        """Like `after`, but the power can also fail during the block."""
        return self._found(read, self._moments)

    def _sync(self, status):
        def is_synced(key):
            return status is None or status.st_ino == (key[0] if isinstance(key, tuple) else key)

        with self._lock:
            written = self._written()
            self._moments.append((self._durable, written))
            self._durable = {key: value for key, value in self._durable.items() if not is_synced(key)}
            self._durable |= {key: value for key, value in written.items() if is_synced(key)}

    def _written(self):
        state = {}
        paths = [Path(at, name) for at, folders, files in os.walk(self._root) for name in folders + files]
        for path in paths:
            with suppress(FileNotFoundError):  # Another thread has just renamed it.
                inode = path.stat().st_ino
                if inode not in self._open:  # While it is open, no other file can get its number.
                    self._stack.callback(os.close, os.open(path, os.O_RDONLY))
                    self._open.add(inode)
                state[path.parent.stat().st_ino, path.name] = inode, path.is_dir()
                if not path.is_dir():
                    state[inode] = path.read_bytes()
        return state

    def _found(self, read, moments):
        found, copy = set(), self._root.with_name(f"{self._root.name}-after-cut")
        for state in {frozenset(each.items()) for moment in moments for each in _outcomes(*moment)}:
            _write_folder(copy, self._root.stat().st_ino, dict(state))
            found.add(read(copy))
            shutil.rmtree(copy)
        return found


def _outcomes(durable, written):
    """Yield the states in which the disk has none of the unsynced changes, all, only one, or all but one."""
    written = {key: value for key, value in durable.items() if isinstance(key, int)} | written
    yield from (durable, written)
    for key in durable.keys() | written.keys():
        old, new = durable.get(key), written.get(key)
        yield from (durable | {key: new}, written | {key: old})
        if isinstance(key, int) and old:  # The file is overwritten, but has not grown yet.
            yield written | {key: new[: len(old)]}


def _write_folder(path, inode, state):
    path.mkdir()
    for key, entry in state.items():
        if isinstance(key, tuple) and key[0] == inode and entry is not None:
            child, is_folder = entry
            if is_folder:
                _write_folder(path / key[1], child, state)
            else:
                (path / key[1]).write_bytes(state.get(child) or b"")
