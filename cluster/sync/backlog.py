"""Limit the harm of a backlog, which arrives oldest first and can take hours on a thin link.

When a link comes up, each side offers its latest tombstones, and the other requests those that it lacks. So
the time to learn of a retraction does not depend on the backlog.

A node that then holds clearly fewer records than the peer is *behind*, until it has compared with that peer
and closed the gap. Only a new link begins that, so a steady stream cannot make it flap.
"""

from collections.abc import Mapping

from cluster.membership.peers import Peer
from cluster.protocol.engine_io import Effect, LinkUp, Send
from cluster.protocol.items import Holdings, RetractingHoldings
from cluster.protocol.messages import Offer
from cluster.sync.reconciliation import TRAILING_RECORDS, Reconciliation

# 32 KiB, or 4 s at 64 kbit/s.
TOMBSTONES_MAX = 1_024

# For a peer with about as many records. It is usually in sync, but both sides may have a backlog.
FEW_TOMBSTONES_MAX = 128


class Backlog:
    def __init__(
        self, peers: Mapping[bytes, Peer], holdings: Holdings, reconciliation: Reconciliation
    ) -> None:
        self._peers = peers  # a live view
        self._holdings = holdings
        self._store = holdings if isinstance(holdings, RetractingHoldings) else None
        self._reconciliation = reconciliation
        self._ahead = set[bytes]()  # the peers that held clearly more records when their links came up

    @property
    def is_behind(self) -> bool:
        return any(map(self._is_still_ahead, self._ahead))

    def link_up(self, event: LinkUp) -> list[Effect]:
        peer, theirs = event.hello.node_id, event.hello.records
        gap = theirs - event.ours.records
        if gap >= TRAILING_RECORDS:
            self._ahead.add(peer)
        if self._store is None or not theirs:  # An empty node serves nothing that was retracted.
            return []
        count_max = TOMBSTONES_MAX if abs(gap) >= TRAILING_RECORDS else FEW_TOMBSTONES_MAX
        digests = self._store.latest_tombstones(count_max)
        # The request for the first ones need not wait until the whole offer has crossed a thin link.
        parts = digests[:FEW_TOMBSTONES_MAX], digests[FEW_TOMBSTONES_MAX:]
        return [Send(peer, Offer(b"".join(part))) for part in parts if part]

    def link_down(self, peer: bytes) -> None:
        self._ahead.discard(peer)

    def tick(self) -> None:
        self._ahead = set(filter(self._is_still_ahead, self._ahead))

    def _is_still_ahead(self, peer: bytes) -> bool:
        known = self._peers[peer]
        # Counts can differ for good: a peer whose clock is behind keeps each record longer.
        if known.in_sync:
            return False
        return (
            self._reconciliation.is_comparing(peer) or known.records - len(self._holdings) >= TRAILING_RECORDS
        )
