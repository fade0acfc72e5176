"""Mount a small file system for a test."""

import subprocess
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path

import pytest


@contextmanager
def mounted(path: Path, options: str = "rw") -> Generator[Path]:
    """Mount a file system in memory at `path`, an existing directory. Skip the test if mounting fails.

    Args:
        options: the value for `mount -o`, such as `size=8m` or `ro`.
    """
    mount = ["mount", "-t", "tmpfs", "-o", options, "tmpfs", str(path)]
    if subprocess.run(mount, capture_output=True).returncode:
        pytest.skip("mounting a file system needs root")
    try:
        yield path
    finally:
        # A process that was killed may still use the folder until it gets the processor once more.
        subprocess.run(["umount", "--lazy", str(path)], check=True)
