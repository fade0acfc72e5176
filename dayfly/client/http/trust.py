"""The TLS contexts of clients. To load the system's certificates costs as much as a hundred requests."""

import os
import ssl
import stat
import threading
from collections.abc import Hashable
from functools import lru_cache
from pathlib import Path

from node.settings.certificates import trusting

# By process id, because a fork may copy a lock while another thread holds it.
_loading: dict[int, threading.RLock] = {}


def trust_version(ca: Path | None) -> Hashable:
    """Return a value that changes with the file `ca`, or without one with the system's certificates."""
    if ca:
        return _file_version(ca)
    paths = ssl.get_default_verify_paths()
    return tuple(_file_version(path) for path in (paths.cafile, paths.capath) if path)


def shared_context(ca: Path | None) -> ssl.SSLContext:
    """Return the one context for the current `trust_version`. Raises ValueError if `ca` is unusable."""
    with _loading.setdefault(os.getpid(), threading.RLock()):
        return _load(ca, trust_version(ca))


@lru_cache(8)
def _load(ca: Path | None, version: Hashable) -> ssl.SSLContext:
    return trusting(ca)


def _file_version(path: Path | str) -> Hashable:
    try:
        found = os.stat(path)
    except OSError, ValueError:
        return None
    if stat.S_ISFIFO(found.st_mode):  # A pipe can be read only once.
        return found.st_ino
    return found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns
