"""Fill a disk."""

from pathlib import Path


def fill(path: Path) -> None:
    """Fill the disk on which `path` is."""
    with path.open("wb", buffering=0) as file:
        for size in (65_536, 4_096, 1):
            try:
                while file.write(b"\x01" * size) == size:
                    pass
            except OSError:
                continue
