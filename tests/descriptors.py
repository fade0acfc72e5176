"""Find the file descriptors that a test leaves open."""

import os
from contextlib import suppress


def open_files() -> set[tuple[str, str]]:
    """Return each open descriptor of this process, with the file or socket behind it.

    Nothing has leaked if `open_files() <= before`. Counts would not do, because the garbage collector may
    close a file of an earlier test at any moment.
    """
    found = set()
    for descriptor in os.listdir("/proc/self/fd"):
        with suppress(FileNotFoundError):  # The listing's own descriptor is closed by now.
            found.add((descriptor, os.readlink(f"/proc/self/fd/{descriptor}")))
    return found
