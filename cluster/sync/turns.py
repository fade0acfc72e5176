"""Decide which sessions may run together, and how far they compare, so that a record crosses a link once.

Sessions normally take turns, or the same record would be fetched from two peers. But a session on a slow link
can take hours. So it holds back only the peers that would send the same records over a slow link too.
"""

from collections.abc import Mapping

from cluster.broadcast.pull import ASK_TIMEOUT_S, Pull
from cluster.membership.peers import Peer
from cluster.membership.topology import Topology
from cluster.protocol.items import Holdings
from cluster.sync.session import Session

# For so long a new link may only seem slow, and the peer's neighbours may be unknown.
NEW_LINK_S = 6.0


class Turns:
    """`peers` and `sessions` are live views."""

    def __init__(
        self,
        peers: Mapping[bytes, Peer],
        sessions: Mapping[bytes, Session],
        topology: Topology,
        holdings: Holdings,
        pull: Pull,
    ) -> None:
        self._peers = peers
        self._sessions = sessions
        self._topology = topology
        self._holdings = holdings
        self._pull = pull

    def may_start(self, peer: bytes, now_s: float) -> bool:
        if self._sessions and self._is_unsure(peer, now_s):
            return False
        for other in self._sessions:
            if not self._peers[other].is_slow or self._is_unsure(other, now_s):
                return False
        # What a finished session has found may still be on its way, and would be listed again.
        delivering = self._pull.asked_peers if self._pull.found else ()
        return not any(self._would_repeat(peer, other) for other in (*self._sessions, *delivering))

    def pushed_until_ms(self, peer: bytes, now_s: float) -> int | None:
        """Return the time stamp after which the peer's records may still wait in an outbox, if there is one.

        A link keeps the order of pushes. So while they arrive, newer records are late but not lost.
        """
        stamps_ms = [
            other.pushed_ms
            for node, other in self._peers.items()
            if now_s < other.due_s(other.pushed_s, ASK_TIMEOUT_S) and self._are_far_neighbours(peer, node)
        ]
        return min(stamps_ms, default=None)

    def _is_unsure(self, peer: bytes, now_s: float) -> bool:
        """Return whether a link is slow, but too new to be judged."""
        return self._peers[peer].is_slow and now_s < self._peers[peer].up_s + NEW_LINK_S

    def _would_repeat(self, peer: bytes, other: bytes) -> bool:
        """Return whether `peer` would probably send us the records that `other` is sending."""
        # An empty node lacks the history that all its peers share, even if they meet only through it.
        sends_history = other in self._sessions and self._sessions[other].began_empty
        if not (self._are_far_neighbours(peer, other) or (sends_history and self._peers[peer].is_slow)):
            return False
        held = self._peers[other].records
        return 2 * abs(self._peers[peer].records - held) <= abs(held - len(self._holdings))

    def _are_far_neighbours(self, peer: bytes, other: bytes) -> bool:
        """Return whether both are behind slow links, and exchange their records without this node's site."""
        if not (self._peers[peer].is_slow and self._peers[other].is_slow):
            return False
        # With partial views nobody lists its neighbours, and all nodes have other paths to each other.
        if peer == other or not self._topology.neighbours(other):
            return True
        return any(
            not self._is_near(node) and (node == peer or node in self._topology.neighbours(peer))
            for node in self._topology.neighbours(other)
        )

    def _is_near(self, node: bytes) -> bool:
        return node == self._topology.node_id or (node in self._peers and not self._peers[node].is_slow)
