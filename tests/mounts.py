"""Mount a small file system for a test: in memory, or on a disk whose power the test can cut."""

import os
import subprocess
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.foreign import need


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
        _unmount(path)


class LoopDisk:
    """A file system in a sparse image, which is mounted at `path` through a loop device."""

    def __init__(self, path: Path, image: Path, kind: str) -> None:
        self.path = path
        self.image = image
        # XFS refuses a copy of a file system that is still mounted, perhaps in another test's namespace.
        options = "loop,nouuid" if kind == "xfs" else "loop"
        # The kernel detaches this loop device once it is unmounted.
        self.mount_command = ["mount", "-o", options, str(image), str(path)]

    def settle(self) -> None:
        """Write everything to the disk, as Linux does by itself within about 30 s."""
        subprocess.run(["sync", "--file-system", str(self.path)], check=True)

    def cut(self, *, commit: bool = True) -> None:
        """Cut the power, and mount the disk again. Kill the processes that use it first.

        A copy of the image lacks whatever the kernel has not written yet, and takes the image's place.

        Args:
            commit: first sync an unrelated file, which stands for the file system's periodic commit. New
                names and sizes then survive, but unsynced data does not.
        """
        if commit:
            with (self.path / ".commit").open("ab", buffering=0) as unrelated:
                unrelated.write(b".")
                os.fsync(unrelated.fileno())
        copy = self.image.with_suffix(".cut")
        # If the kernel writes during the copy, the copy has a state that the disk never had.
        while True:
            before = self._writes()
            subprocess.run(["cp", "--sparse=always", str(self.image), str(copy)], check=True)
            if self._writes() == before and before[1] == 0:
                break
        _unmount(self.path)
        copy.replace(self.image)
        subprocess.run(self.mount_command, check=True)

    def _writes(self) -> tuple[int, int]:
        """Return how many writes the device has finished, and how many requests are in flight."""
        device = self.path.stat().st_dev
        # https://docs.kernel.org/block/stat.html
        fields = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
        return int(fields[4]), int(fields[8])


@contextmanager
def loop_disk(folder: Path, kind: str = "ext4", megabytes: int = 320) -> Generator[LoopDisk]:
    """Make a disk whose image and mount point are in `folder`. Skip the test if mounting fails.

    Args:
        kind: `ext4`, or `xfs`, which needs at least 300 megabytes.
    """
    need(f"mkfs.{kind}")
    disk = LoopDisk(folder / "disk", folder / "disk.img", kind)
    disk.path.mkdir(parents=True)
    with disk.image.open("wb") as image:
        image.truncate(megabytes * 1024 * 1024)
    # A small ext4 would get blocks of 1 KiB, unlike any real disk, and would go on formatting once mounted.
    options = ["-T", "default", "-E", "lazy_itable_init=0"] if kind == "ext4" else []
    subprocess.run([f"mkfs.{kind}", "-q", *options, str(disk.image)], check=True)
    if subprocess.run(disk.mount_command, capture_output=True).returncode:
        pytest.skip(f"mounting an image needs root, a loop device and {kind} in the kernel")
    try:
        yield disk
    finally:
        if disk.path.is_mount():
            _unmount(disk.path)
        disk.image.unlink()


def _unmount(path: Path) -> None:
    # A process that was killed may still use the folder until it gets the processor once more.
    subprocess.run(["umount", "--lazy", str(path)], check=True)
