"""Delete the demo's temporary folders, however it ends.

A second process, the sweeper, reads a pipe that the demo and all its nodes hold open. When the last of them
has ended, even by `kill -9`, it deletes what is left. It waits for a node that the user has started by hand.
"""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from node.system import OWN_PROCESS_GROUP
from storage import system
from storage.data_dir import LOCK_NAME

IN_USE_POLL_S = 1.0

# Imports come last, so that the sweeper takes no time from the starting nodes.
_SWEEPER = "import sys; sys.stdin.buffer.read(); from dayfly.demo.folders import sweep; sweep(sys.argv[1:])"


def child_environment() -> dict[str, str]:
    """Return an environment in which a child finds all packages where this process found them."""
    return {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}


class Folders:
    """The temporary folders of a demo.

    Attributes:
        data: the parent of the nodes' data directories, unless the user names one.
        pipe: a descriptor that each node must hold.
    """

    def __init__(self) -> None:
        self.logs = Path(tempfile.mkdtemp(prefix="dayfly-demo-"))
        try:
            self.data = Path(tempfile.mkdtemp(prefix="dayfly-demo-", dir=system.large_temporary_folder()))
        except OSError:
            self.data = Path(tempfile.mkdtemp(prefix="dayfly-demo-"))
        self.logs, self.data = self.logs.absolute(), self.data.absolute()
        reading, self.pipe = os.pipe()
        self._sweeper = subprocess.Popen(  # noqa: S603 - starts only Dayfly itself
            [sys.executable, "-P", "-c", _SWEEPER, self.logs, self.data],
            stdin=reading,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            env=child_environment(),
            **OWN_PROCESS_GROUP,
        )
        os.close(reading)

    def close(self, *, keep_logs: bool) -> None:
        """Call this when the demo's nodes have ended."""
        if not keep_logs:
            system.remove_folder(self.logs)
        if _remove_unused(self.data) or keep_logs:
            self._sweeper.kill()
            self._sweeper.wait()
        os.close(self.pipe)


def sweep(folders: Sequence[str]) -> None:
    for folder in folders:
        while not _remove_unused(Path(folder)):
            time.sleep(IN_USE_POLL_S)


def _remove_unused(folder: Path) -> bool:
    """Return False, and delete nothing, if a node runs with a data directory in `folder`."""
    if any(map(_is_held, folder.glob(f"*/{LOCK_NAME}"))):
        return False
    system.remove_folder(folder)
    return True


def _is_held(lock: Path) -> bool:
    try:
        fd = system.open_file(lock, os.O_RDWR)
        try:
            system.lock(fd)
        finally:
            os.close(fd)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False
