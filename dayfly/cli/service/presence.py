"""A running service locks a file with its pid. A port or a pid alone could be another program's.

The service touches that file while its start makes progress. That also works on a full disk.
"""

import contextlib
import os
import time
from collections.abc import Generator
from pathlib import Path

from dayfly.cli.service.texts import ServiceError
from node.settings.folders import state_folder

# `running_pid` holds the lock for a moment, too.
LOCK_TRIES, LOCK_PAUSE_S = 20, 0.05


def _path(name: str) -> Path:
    return state_folder() / f"{name}.pid"


@contextlib.contextmanager
def present(name: str) -> Generator[None]:
    """Hold the pid file, if the disk allows it. Raises ServiceError if the service runs already."""
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):
            stack.enter_context(_pid_file(name))
        yield


@contextlib.contextmanager
def _pid_file(name: str) -> Generator[None]:
    """The file is never left locked with an old pid, which `RunKey.stop` would kill."""
    from storage import system  # a slow import, which client commands do not need

    state_folder().mkdir(0o700, parents=True, exist_ok=True)
    with open(system.open_file(_path(name), os.O_RDWR | os.O_CREAT), "r+b", buffering=0) as file:
        for _ in range(LOCK_TRIES):
            with contextlib.suppress(BlockingIOError):
                system.lock(file.fileno())
                break
            time.sleep(LOCK_PAUSE_S)
        else:
            raise ServiceError(f"the service {name} runs already")
        try:
            # Truncating first would free the file's block, which a full disk does not give back.
            file.truncate(file.write(b"%d\n" % os.getpid()))
        except OSError:
            file.truncate(0)
        yield


def touch(name: str) -> None:
    with contextlib.suppress(OSError, RuntimeError):  # RuntimeError: the user has no home folder.
        os.utime(_path(name))


def touched_ms(name: str) -> int:
    """Return the wall time at which the service started or last called `touch`, or 0 if it never ran."""
    with contextlib.suppress(FileNotFoundError):
        return _path(name).stat().st_mtime_ns // 1_000_000
    return 0


def running_pid(name: str) -> int | None:
    from storage import system

    with contextlib.suppress(FileNotFoundError, ValueError), _path(name).open("r+b", buffering=0) as file:
        text = file.read(32)
        try:
            system.lock(file.fileno())
        except BlockingIOError:
            return int(text)
    return None
