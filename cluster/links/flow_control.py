"""Backpressure from slow peers on batches of posts (docs/contributing/decisions/0008).

Without it, pushes pile up in a slow peer's socket, and the peer takes them for lost and requests them again.
Kernels buffer megabytes, so a sender cannot tell the backlog from its own writes: both sides count the pushed
records, and the receiver sends `Ack`.
"""

from collections import deque
from collections.abc import Callable, Collection, Sequence

import trio

from cluster.protocol.messages import WireRecord
from eventbus.wakeup import Wakeup

# A peer with more unacknowledged records, or bytes, is behind. Measured with ten nodes on two cores: at
# 1,024, peers request records that lie in their own sockets. At 256, three nodes are a tenth slower, because
# the sender waits for idle peers.
BEHIND_RECORDS = 512

BEHIND_BYTES = 256 * 1024

# Further frames are merged into the last, so a peer that never acknowledges costs little memory.
UNACKED_FRAMES_MAX = 2 * BEHIND_RECORDS

# A quarter of the sender's limits, so the `Ack` usually arrives in time. A single small post causes none.
ACK_RECORDS = 128
ACK_BYTES = 64 * 1024

# For each part of a batch: 1,000 records in parts of 200 wait at most 1.25 s. Long enough for each of ten
# nodes on two cores to make progress.
BATCH_WAIT_S_MAX = 0.25


class SendWindow:
    def __init__(self) -> None:
        self.progress = Wakeup()  # notified by an `Ack`, and when the link ends
        self._pushed = 0
        self._acked = 0
        self._unacked: deque[tuple[int, int]] = deque()  # for each frame: records pushed so far, its bytes
        self._unacked_bytes = 0
        self._given_up = False

    @property
    def behind(self) -> bool:
        return not self._given_up and (
            self._pushed - self._acked > BEHIND_RECORDS or self._unacked_bytes > BEHIND_BYTES
        )

    def pushed(self, records: int, frame_bytes: int) -> None:
        self._pushed += records
        self._unacked_bytes += frame_bytes
        if len(self._unacked) >= UNACKED_FRAMES_MAX:
            frame_bytes += self._unacked.pop()[1]
        self._unacked.append((self._pushed, frame_bytes))

    def acked(self, records: int) -> bool:
        """Take the peer's cumulative count. Return False if it went backwards or exceeds what we pushed."""
        if not self._acked <= records <= self._pushed:
            return False
        self._acked = records
        while self._unacked and self._unacked[0][0] <= records:
            self._unacked_bytes -= self._unacked.popleft()[1]
        self._given_up = False
        self.progress.notify()
        return True

    def give_up(self) -> None:
        """Stop waiting for this peer until its next `Ack`."""
        self._given_up = True


class ReceiveWindow:
    def __init__(self) -> None:
        self._admitted = 0
        self._records = 0
        self._bytes = 0

    def admitted(self, records: Sequence[WireRecord]) -> int:
        """Count processed records. Return the total to acknowledge, or 0 if no `Ack` is due."""
        self._admitted += len(records)
        self._records += len(records)
        # Count UTF-8 bytes, as the sender does. Otherwise the sender could wait for an acknowledgement that
        # never comes.
        if self._records < ACK_RECORDS:
            for record in records:
                self._bytes += len(record.raw) if record.raw.isascii() else len(record.raw.encode())
        if self._records < ACK_RECORDS and self._bytes < ACK_BYTES:
            return 0
        self._records = self._bytes = 0
        return self._admitted


def too_many_behind(windows: Collection[SendWindow]) -> bool:
    """Whether more than a quarter of the peers are behind."""
    return 4 * sum(window.behind for window in windows) > len(windows)


class Backpressure:
    def __init__(self, windows: Callable[[], Collection[SendWindow]]) -> None:
        self._windows = windows
        self._progress = Wakeup()

    async def wait_for_peers(self) -> None:
        """Wait while `too_many_behind`, for at most `BATCH_WAIT_S_MAX`."""
        await trio.lowlevel.checkpoint()  # other tasks can run even if nothing has to wait
        with trio.move_on_after(BATCH_WAIT_S_MAX) as limit:
            while too_many_behind(windows := self._windows()):
                for window in windows:
                    window.progress = self._progress  # shared by all links and all waiting batches
                await self._progress.wait()
        # Otherwise a peer that reads nothing would delay each part of a batch.
        if limit.cancelled_caught:
            for window in self._windows():
                if window.behind:
                    window.give_up()
