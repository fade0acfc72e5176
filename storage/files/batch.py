"""Write many one-chunk blobs with one round of syncs. The folders are the same as those of `Blob`."""

import os
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from pathlib import Path

from storage import system
from storage.files.blob import BYTES_NAME, WHOLE_NAME, save
from storage.files.workers import Workers

# From this many blobs on, one `syncfs` is used instead of two syncs for each. On ext4 that stores 250 blobs
# of 4 KiB six times as fast, and takes 30 % off `send` of 2,000 such files to two nodes (measured).
SYNCFS_BLOBS_MIN = 16

# Without `syncfs`, this many syncs run concurrently, so that the file system can serve them with one commit.
# One after the other, those of a full batch would outlast a client's timeout on a slow disk.
_SYNCERS = Workers("sync", 16)


def save_whole(blobs: Sequence[tuple[Path, bytes]]) -> None:
    """Make complete, durable blobs from (new folder, data), all in one parent. The caller has checked the
    hashes. Blocks.

    Raises:
        OSError: a write failed, and none of the blobs is left.
    """
    if not blobs:
        return
    parent = blobs[0][0].parent
    made = list[str]()
    try:
        system.make_directory(parent)
        with _synced(parent, made, len(blobs)):
            for folder, data in blobs:
                os.mkdir(folder, 0o700)
                made.append(str(folder))
                _create(f"{folder}/{BYTES_NAME}", data)
        # The mark needs no sync: without it, the next start verifies the blob and marks it again.
        for path in made:
            _create(f"{path}/{WHOLE_NAME}", b"")
    except OSError:
        for path in made:
            system.remove_folder(Path(path))
        raise


def _create(path: str, data: bytes) -> None:
    fd = system.open_file(path, os.O_WRONLY | os.O_CREAT)
    done = 0
    try:
        while done < len(data):
            done += system.pwrite(fd, memoryview(data)[done:], done)
    finally:
        os.close(fd)


@contextmanager
def _synced(parent: Path, folders: list[str], count: int) -> Generator[None]:
    """Make `folders`, which the body creates, durable when it ends."""
    if count >= SYNCFS_BLOBS_MIN and system.can_syncfs(parent):
        fd = os.open(parent, os.O_RDONLY)  # `syncfs` reports the errors since this moment
        try:
            yield
            system.syncfs(fd)
        finally:
            os.close(fd)
        return
    yield
    list(_SYNCERS.map(save, [Path(folder, BYTES_NAME) for folder in folders]))
    list(_SYNCERS.map(system.sync_directory, [*map(Path, folders), parent]))
