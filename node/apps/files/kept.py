"""Keep the bytes of files whose records are in the journal but not in memory.

A record may be missing only because of a wrong limit, `--ttl` or clock. Its bytes must be there when it
returns, so they are deleted only after its row.
"""

import math
from collections.abc import Callable
from pathlib import Path

import trio

from eventbus import Wakeup
from eventbus.log import Logger
from storage.files import BlobStore, Reservation

_log = Logger("dayfly.files")

# Between comparisons with the journal. Longer with thousands of folders.
PRUNE_EVERY_S = 0.25


class Kept:
    """Folders that no `Content` uses. They count against `--files-max`.

    Args:
        is_named: whether a row of the journal names this `Manifest.content`.
        delete: queues a folder for deletion.

    Attributes:
        size: how many bytes the folders take.
    """

    def __init__(
        self, blob_store: BlobStore, is_named: Callable[[bytes], bool], delete: Callable[[Path], None]
    ) -> None:
        self.is_named = is_named
        self.size = 0
        self._blob_store = blob_store
        self._delete = delete
        self._folders: dict[bytes, list[tuple[Path, Reservation, float]]] = {}
        self._wakeup = Wakeup()

    def __contains__(self, content: bytes) -> bool:
        return content in self._folders

    def __len__(self) -> int:
        return len(self._folders)

    def add(self, content: bytes, folder: Path, size: int, at_least_until_s: float = -math.inf) -> None:
        """Keep a folder of `size` bytes while the journal names `content`."""
        self._blob_store.count(reservation := Reservation(), size, size)
        self.size += size
        self._folders.setdefault(content, []).append((folder, reservation, at_least_until_s))
        self._wakeup.notify()

    def first(self, content: bytes) -> Path | None:
        """Return a folder with this content, if one is kept."""
        return self._folders[content][0][0] if content in self._folders else None

    def take(self, content: bytes, folder: Path) -> bool:
        """Hand over the folder that `first` has returned. Return False if it was deleted since."""
        if self.first(content) != folder:
            return False
        reservation = self._folders[content].pop(0)[1]
        self.size -= reservation.size
        self._blob_store.release(reservation)
        if not self._folders[content]:
            del self._folders[content]
        return True

    def prune(self) -> None:
        """Delete the folders that the journal does not name any more."""
        now_s = trio.current_time()
        for content in [content for content in self._folders if not self.is_named(content)]:
            for folder, reservation, until_s in list(self._folders[content]):
                size = reservation.size
                if until_s <= now_s and self.take(content, folder):
                    _log.info("deleting a file: no saved record names it", path=str(folder), bytes=size)
                    self._delete(folder)

    async def run(self) -> None:
        while True:
            if not self._folders:
                await self._wakeup.wait()
            await trio.sleep(PRUNE_EVERY_S * (1 + len(self._folders) // 1_000))
            self.prune()
