"""What it proves that a ping has found equal fingerprints on two nodes.

An agreement proves only records that had arrived before its ping, within the window of stamps that it
compared. Neither condition implies the other. A record can arrive long after its time stamp, or be stamped
ahead of the clock. When the answer came says nothing, because a ping can wait behind a backlog.
"""

from typing import NamedTuple, Self

from cluster.protocol.engine_io import Now
from validator import Record


class Agreement(NamedTuple):
    """The latest comparison in which a peer had the same records as this node."""

    seq: int  # the sequence number of this node's last arrival before the ping
    lower_ms: int  # the window, as in `Holdings.window`
    upper_ms: int
    until_s: float  # the monotonic time at which both nodes' clocks were still within the window

    @classmethod
    def of(cls, seq: int, window_ms: tuple[int, int], ping_s: float, offset_ms: int, now: Now) -> Self:
        """`ping_s` is when this node sent or got the ping. The peer's clock is `offset_ms` ahead."""
        age_ms = now.wall_ms + max(offset_ms, 0) - window_ms[1]
        return cls(seq, *window_ms, min(ping_s, now.s - age_ms / 1000))

    def covers(self, seq: int, record: Record) -> bool:
        """Return whether the peer holds this record, which has arrived here under the number `seq`."""
        # A record with a shorter TTL of its own reaches the lower end of the window sooner.
        stamp_ms = record.time_stamp
        return seq <= self.seq and self.lower_ms <= stamp_ms - record.cut_ms and stamp_ms < self.upper_ms

    def reaches(self, time_s: float) -> bool:
        """Return whether it has compared what was posted until this monotonic time.

        This is for records that this node has missed, so that it knows neither their number nor their stamps.
        """
        return time_s < self.until_s


NO_AGREEMENT = Agreement(0, 0, 0, float("-inf"))
