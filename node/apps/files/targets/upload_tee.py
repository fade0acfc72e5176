"""An upload that targets read while it arrives.

They read the spool, each at its own pace. From the first byte that does not fit there, they share a window in
memory, and the upload waits for the slowest. No target sees the end before `end` is called, so a broken
upload is a broken request at each of them.
"""

import os
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import trio

from eventbus import Wakeup
from node.apps.files.targets.outgoing import BLOCK_BYTES, UNREADABLE, NotStreamable, UploadBroken
from node.delivery.failure import Failure
from storage import system
from storage.files.blob import opened

WINDOW_BYTES = 4 * 1024 * 1024

# How long one target may hold up the others. They get nothing meanwhile, and a node gives up after 30 s.
STALL_S = 20.0

# While a target catches up in the spool, the others get pieces of this size: what a node needs in 30 s.
_TRICKLE_BYTES = 64 * 1024


@dataclass(eq=False)
class Reader:
    """One target's position. It no longer needs the bytes before `offset`."""

    offset: int = 0
    moved_s: float = field(default_factory=trio.current_time)
    dropped: Failure | None = None
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


class UploadTee:
    """
    Attributes:
        path: returns where the first `spooled` bytes are, or raises Failure. None once they are deleted.
        moving: hold it while the spool is renamed. Windows cannot rename a folder with an open file.
    """

    def __init__(self, path: Callable[[], Path] | None) -> None:
        self.path = path
        self.moving = trio.Lock()
        self.size = self.spooled = 0
        self.is_whole = self.is_broken = False
        self.readers: list[Reader] = []
        self._window = deque[tuple[int, bytes]]()
        self._behind: int | None = None  # the slowest offset when the spool ended
        self._changed = Wakeup()

    @property
    def needs_spool(self) -> bool:
        return self._slowest() < self.spooled

    def join(self) -> Reader:
        self.readers.append(reader := Reader())
        return reader

    def leave(self, reader: Reader) -> None:
        with suppress(ValueError):
            self.readers.remove(reader)
        self._changed.notify()

    def note_spooled(self, size: int) -> None:
        self.size = self.spooled = size
        self._changed.notify()

    async def write(self, data: bytes) -> None:
        """Pass on bytes that are not in the spool. Waits for the slowest target, or drops it."""
        if self._behind is None:
            self._behind = self._slowest()
        step = _TRICKLE_BYTES if self.needs_spool else BLOCK_BYTES
        for start in range(0, len(data), step):
            while self.readers and self.size > self._size_max():
                await self._wait_for_slowest()
            while self._window and self._window[0][0] + len(self._window[0][1]) <= self._slowest():
                self._window.popleft()
            self._window.append((self.size, block := data[start : start + step]))
            self.size += len(block)
            self._changed.notify()

    def end(self) -> None:
        self.is_whole = True
        self._changed.notify()

    def abort(self) -> None:
        self.is_broken = True
        self._changed.notify()

    async def wait_until_read(self) -> None:
        while self.readers:
            await self._changed.wait()

    async def read(self, reader: Reader, offset: int) -> bytes:
        """Return the next block, or no bytes at the end of a whole file. Raises Failure."""
        if offset > self.size:
            raise Failure("the target claims more bytes than it was sent", final=True, status=502)
        reader.offset = offset
        self._changed.notify()
        while offset == self.size and not (self.is_whole or self.is_broken):
            await self._changed.wait()
        reader.moved_s = trio.current_time()
        if self.is_broken or reader.dropped:
            raise reader.dropped or UploadBroken()
        if offset == self.size:
            return b""
        async with self.moving:
            if offset < self.spooled and self.path:
                length = min(BLOCK_BYTES, self.spooled - offset)
                return await trio.to_thread.run_sync(_read_at, self.path(), offset, length)
        for start, block in self._window:
            if start <= offset < start + len(block):
                return block[offset - start :]
        raise NotStreamable("the target needs bytes again that the node has not kept")

    def _slowest(self) -> int:
        return min((reader.offset for reader in self.readers), default=self.size)

    def _size_max(self) -> int:
        slowest, behind = self._slowest(), self._behind or 0
        if slowest >= self.spooled:
            return slowest + WINDOW_BYTES
        # Open the window gradually while a target catches up, so that the others do not time out.
        return self.spooled + WINDOW_BYTES * max(slowest - behind, 0) // max(self.spooled - behind, 1)

    async def _wait_for_slowest(self) -> None:
        slowest = min(self.readers, key=lambda reader: (reader.offset, reader.moved_s))
        if len(self.readers) > 1 and trio.current_time() >= slowest.moved_s + STALL_S:
            slowest.dropped = Failure(
                f"the target took nothing for {STALL_S:.0f} s and was dropped", final=True, status=504
            )
            slowest.scope.cancel()
            self.leave(slowest)
            return
        with trio.move_on_after(1):
            await self._changed.wait()


def _read_at(path: Path, offset: int, length: int) -> bytes:
    with suppress(OSError), opened(path, os.O_RDONLY) as fd:
        if block := system.pread(fd, length, offset):
            return block
    raise Failure(UNREADABLE, final=True, status=500)
