"""Decide when a new node is ready to serve clients.

In a rolling update, the next old node is stopped as soon as the new node reports that it is ready. If the
nodes have no disk, records that were not copied by then can be lost. So a node with `--join` first waits for
its peers and copies their records.
"""

from cluster.membership.candidates import Candidates
from cluster.membership.hyparview import Views
from cluster.protocol.engine_io import Effect, Now, ReportReady
from cluster.sync.reconciliation import Reconciliation

ALONE_GRACE_S = 2.0
"""How many seconds a new node looks for other nodes before it begins to serve clients alone."""
# This is enough for some beacons and one connection.


class Readiness:
    """Decide when this node has enough records to serve clients. It then stays ready."""

    def __init__(
        self, candidates: Candidates, views: Views, reconciliation: Reconciliation, join_timeout_s: float
    ) -> None:
        self.ready = False
        self.deadline_s: float | None = None  # when to call `tick` even if nothing has happened
        self._candidates = candidates
        self._views = views
        self._reconciliation = reconciliation
        self._join_timeout_s = join_timeout_s
        self._start_s: float | None = None
        self._met_records = False
        candidates.joining = True

    def link_up(self, records: int) -> None:
        """Remember that a peer has connected. `records` is the number of records that the peer holds."""
        self._met_records |= records > 0  # a peer without records may have just started too

    def tick(self, now: Now) -> list[Effect]:
        """Check whether the node has become ready for clients. Call this after every cluster event."""
        if self.ready:
            return []
        if self._start_s is None:
            self._start_s = now.s
        alone_s, give_up_s = self._start_s + ALONE_GRACE_S, self._start_s + self._join_timeout_s
        self.deadline_s = min((s for s in (alone_s, give_up_s) if s > now.s), default=None)
        if not (self._reconciliation.idle and (self._met_records or now.s >= alone_s)):
            return []
        # In a large cluster, a node may need no link to the node that it was told to join.
        joined = self._views.partial or self._candidates.joined(now)
        if not joined and now.s < give_up_s:
            return []
        self.ready, self.deadline_s, self._candidates.joining = True, None, False
        return [ReportReady({} if joined else self._candidates.join_silence)]
