"""Tells the old records on which a starting node catches up from those posted since a feed began."""

from bisect import bisect_right

from node.core import Core
from validator import FUTURE_MS_MAX, Record


class Backlog:
    """The records that peers sent before this node was ready.

    They arrive after a feed has opened although most are older, so only their stamps can tell. A feed with
    `since=now` leaves out those from before its start, judged by the slowest clock among the peers. So it can
    miss a record that was posted just after its start on a node with an even slower clock, if a peer relays
    that record before this node has linked with its origin.

    That holds on every route, with these exceptions. A Redis subscription begins only when the node is ready.
    An ntfy client that resumes with a message id can get the last minute again, and with `since=latest` it
    gets all that the node copies.

    What a corrected clock brings back from the journal is old too, for a feed that began while the clock was
    ahead. An earlier feed may not have read it before it ended, and so gets it.
    """

    def __init__(self, node: Core) -> None:
        self._node = node
        self._cluster = node.cluster
        self._edges: list[int] = []  # for each run of sequence numbers, its first one and the one after it
        self._skew_ms: int | None = None  # how far the slowest peer's clock is ahead of ours

    @property
    def is_growing(self) -> bool:
        return not self._cluster.ready

    @property
    def last_seq(self) -> int:
        return self._edges[-1] - 1 if self._edges else 0

    def reaches_past(self, seq: int) -> bool:
        return self.is_growing or seq < self.last_seq or self._node.clock_watch.has_reloaded_after(seq)

    def add(self, sources: list[tuple[int, str]]) -> None:
        """Note new records, as pairs of sequence number and peer id (empty for a post to this node)."""
        if not self.is_growing:
            return
        for skew_ms in self._cluster.least_offsets_ms():
            self._skew_ms = skew_ms if self._skew_ms is None else min(self._skew_ms, skew_ms)
        for seq in (seq for seq, peer_id in sources if peer_id):
            if self._edges and self._edges[-1] == seq:
                self._edges[-1] += 1
            else:
                self._edges += seq, seq + 1

    def predates(self, start_ms: int, seq: int, record: Record) -> bool:
        """Return whether a record is one of these, and was posted before our clock showed `start_ms`."""
        if self._node.clock_watch.was_reloaded(seq) and start_ms > self._node.wall_ms() + FUTURE_MS_MAX:
            return True
        return (
            self._skew_ms is not None
            and record.time_stamp < start_ms + self._skew_ms
            and bisect_right(self._edges, seq) % 2 == 1
        )
