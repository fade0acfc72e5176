"""An upload that targets read while it arrives.

They read the spool, each at its own pace. From the first byte that does not fit there, they share a window in
memory, and the upload waits for the slowest. No target sees the end before `end` is called, so a broken
upload is a broken request at each of them.

A bucket reads two parts at once, and then nothing until one has arrived. Meanwhile the upload trickles on
beyond the window, so that neither the other targets nor a proxy in front of the node time out.
"""

import math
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
from node.settings.targets import BUCKET_PART_S
from storage import system
from storage.files.blob import opened

WINDOW_BYTES = 4 * 1024 * 1024

# Each read of the spool passes through three threads, so it takes several blocks. A target holds that much.
READ_AHEAD_BYTES = 4 * BLOCK_BYTES

# What was read ahead is used only for this long, because only `read` notices a retraction and notes progress.
READ_AHEAD_S = 1.0

# How long a web server may hold up the others. They get nothing meanwhile, and a node gives up after 30 s.
STALL_S = 20.0

# Beside a bucket, or a target that catches up in the spool, blocks have this size: what a node needs in 30 s.
_TRICKLE_BYTES = 64 * 1024

# The trickle beside a bucket. nginx gives up after 60 s, and notices progress only when megabytes have left
# the sockets' buffers. The rate is below a bucket's least speed, so each part makes up for the overflow.
_TRICKLE_BYTES_PER_S = 64 * 1024

# Only a bucket that catches up in the spool lets the overflow grow. From half of this on, the trickle slows
# to what a node needs.
OVERFLOW_BYTES_MAX = 16 * 1024 * 1024
_SLOW_TRICKLE_BYTES_PER_S = 4 * 1024


@dataclass(eq=False)
class Reader:
    """One target's position. It no longer needs the bytes before `offset`, and may pause for `stall_s`."""

    stall_s: float
    offset: int = 0
    moved_s: float = field(default_factory=trio.current_time)
    dropped: Failure | None = None
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    # The offset and the bytes of the last read. Only the target's thread uses them.
    ahead: tuple[int, bytes] = 0, b""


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
        self._has_bucket = False
        self._written_s = trio.current_time()
        self._changed = Wakeup()
        self._clock = trio.lowlevel.current_clock()  # A target's thread cannot call `trio.current_time`.

    @property
    def needs_spool(self) -> bool:
        return self._slowest() < self.spooled

    def join(self, *, is_bucket: bool = False) -> Reader:
        self._has_bucket |= is_bucket
        self.readers.append(reader := Reader(BUCKET_PART_S if is_bucket else STALL_S))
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
        step = _TRICKLE_BYTES if self.needs_spool or self._has_bucket else BLOCK_BYTES
        for start in range(0, len(data), step):
            block = data[start : start + step]
            while self.readers and (pause_s := self._pause_s(len(block))) > 0:
                await self._wait_for_slowest(min(pause_s, 1))
            while self._window and self._window[0][0] + len(self._window[0][1]) <= self._slowest():
                self._window.popleft()
            self._window.append((self.size, block))
            self._written_s = trio.current_time()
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

    def read_in_thread(self, reader: Reader, offset: int) -> bytes:
        """Like `read`, for the target's thread. It returns one block, because each write has a timeout."""
        start, data = reader.ahead
        if self._may_read_ahead(reader) and not self.is_broken and start <= offset < start + len(data):
            trio.from_thread.check_cancelled()
        else:
            start, data = reader.ahead = offset, trio.from_thread.run(self.read, reader, offset)
        return data[offset - start : offset - start + BLOCK_BYTES]

    async def read(self, reader: Reader, offset: int) -> bytes:
        """Return the next bytes, or none at the end of a whole file. Raises Failure."""
        if offset > self.size:
            raise Failure("the target claims more bytes than it was sent", final=True, status=502)
        reader.offset = offset
        length_max = READ_AHEAD_BYTES if self._may_read_ahead(reader) else BLOCK_BYTES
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
                length = min(length_max, self.spooled - offset)
                return await trio.to_thread.run_sync(_read_at, self.path(), offset, length)
        for start, block in self._window:
            if start <= offset < start + len(block):
                return block[offset - start :]
        raise NotStreamable("the target needs bytes again that the node has not kept")

    def _may_read_ahead(self, reader: Reader) -> bool:
        """Return False for a slow target, and once the upload waits for the progress of the targets."""
        return self._behind is None and self._clock.current_time() < reader.moved_s + READ_AHEAD_S

    def _slowest(self) -> int:
        return min((reader.offset for reader in self.readers), default=self.size)

    def _size_max(self) -> int:
        slowest, behind = self._slowest(), self._behind or 0
        if slowest >= self.spooled:
            return slowest + WINDOW_BYTES
        # Open the window gradually while a target catches up, so that the others do not time out.
        return self.spooled + WINDOW_BYTES * max(slowest - behind, 0) // max(self.spooled - behind, 1)

    def _pause_s(self, block_bytes: int) -> float:
        """Return how long the next block must wait, unless the slowest target moves."""
        overflow = self.size - self._size_max()
        if overflow <= 0:
            return 0
        if not self._has_bucket or overflow >= OVERFLOW_BYTES_MAX:
            return math.inf
        rate = _TRICKLE_BYTES_PER_S if overflow < OVERFLOW_BYTES_MAX / 2 else _SLOW_TRICKLE_BYTES_PER_S
        return self._written_s + block_bytes / rate - trio.current_time()

    async def _wait_for_slowest(self, timeout_s: float) -> None:
        slowest = min(self.readers, key=lambda reader: (reader.offset, reader.moved_s))
        if len(self.readers) > 1 and trio.current_time() >= slowest.moved_s + slowest.stall_s:
            slowest.dropped = Failure(
                f"the target took nothing for {slowest.stall_s:.0f} s and was dropped", final=True, status=504
            )
            slowest.scope.cancel()
            self.leave(slowest)
            return
        with trio.move_on_after(timeout_s):
            await self._changed.wait()


def _read_at(path: Path, offset: int, length: int) -> bytes:
    with suppress(OSError), opened(path, os.O_RDONLY) as fd:
        if block := system.pread(fd, length, offset):
            return block
    raise Failure(UNREADABLE, final=True, status=500)
