"""A running service locks a file with its pid. A port or a pid alone could be another program's."""

import contextlib
import os
import time
from collections.abc import Generator
from pathlib import Path

from dayfly.cli.service.texts import ServiceError
from node.settings.folders import state_folder
from storage import system

# `running_pid` holds the lock for a moment, too.
LOCK_TRIES, LOCK_PAUSE_S = 20, 0.05


def _path(name: str) -> Path:
    return state_folder() / f"{name}.pid"


@contextlib.contextmanager
def present(name: str) -> Generator[None]:
    """Raises ServiceError if the service runs already, or OSError."""
    state_folder().mkdir(0o700, parents=True, exist_ok=True)
    with _path(name).open("ab", buffering=0) as file:
        for _ in range(LOCK_TRIES):
            with contextlib.suppress(BlockingIOError):
                system.lock(file.fileno())
                break
            time.sleep(LOCK_PAUSE_S)
        else:
            raise ServiceError(f"the service {name} runs already")
        file.truncate(0)
        file.write(b"%d\n" % os.getpid())
        yield


def running_pid(name: str) -> int | None:
    with contextlib.suppress(FileNotFoundError, ValueError), _path(name).open("r+b", buffering=0) as file:
        text = file.read(32)
        try:
            system.lock(file.fileno())
        except BlockingIOError:
            return int(text)
    return None
