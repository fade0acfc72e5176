"""Decide when a laptop asks a peer whether its latest posts have arrived. No I/O and no clock.

Only a ping ends the span of `Unsent`, and an ordinary ping leaves out the last 2 s. A sleep gives no notice,
so a laptop that is closed soon after a post would later report a loss. It therefore sends a *probe*: a ping
whose window includes its last post (`Ping.is_query`).

    event                                       effect
    a post, or a new link                       Two probes are allowed, once the posts have paused.
    a probe is due, but no peer is idle         It waits for a pong or a link.
    posts are pending `GAP_S` after a probe     The second probe goes. Then ordinary pings take over.

A *laptop* is a member that is not watched, while others are. Other nodes are not expected to sleep, and send
no probes.
"""

from collections.abc import Mapping
from math import inf

from cluster.engine.unsent import Unsent
from cluster.membership.peers import Peer
from cluster.protocol.engine_io import Now

# The time without a post before a probe. On a LAN, the push has long arrived by then.
PAUSE_MS = 100

# The least time between two probes, because the link may be metered.
GAP_S = 1.0

# A probe can differ just because a record is in flight, so it is repeated once.
TRIES = 2


class DeliveryProbes:
    """Schedules the probes of one node. `peers` is a live view."""

    def __init__(self, peers: Mapping[bytes, Peer], unsent: Unsent) -> None:
        self._peers = peers
        self._unsent = unsent
        self._due_s = inf  # when to look at the span again
        self._sent_s = -inf  # when the latest probe went
        self._asked_ms = 0  # the last post that this probe included
        self._tries = 0  # how many probes have ended with that post

    @property
    def deadline_s(self) -> float | None:
        if self._due_s == inf or self._nearest_idle() is None:
            return None
        return self._due_s

    def posted(self, now: Now) -> None:
        """Note that a record was posted here. `Unsent` may learn of it only after this call."""
        self._due_s = max(min(self._due_s, now.s + PAUSE_MS / 1000), self._sent_s + GAP_S)

    def link_up(self, now: Now) -> None:
        """Ask anew, because the earlier probes may have gone to a dead link."""
        self._tries = 0
        self.posted(now)

    def take_due(self, now: Now) -> bytes | None:
        """Return the peer that must get a probe now, if any."""
        if now.s < self._due_s:
            return None
        last_ms = self._unsent.last_ms
        if last_ms != self._asked_ms:
            self._asked_ms = last_ms
            self._tries = 0
        if not self._unsent.first_ms or self._tries == TRIES:
            self._due_s = inf
            return None
        wait_ms = last_ms + PAUSE_MS - now.wall_ms
        if wait_ms > 0:
            self._due_s = now.s + wait_ms / 1000
            return None
        peer = self._nearest_idle()
        if peer is not None:
            self._tries += 1
            self._sent_s = now.s
            self._due_s = now.s + GAP_S
        return peer

    def _nearest_idle(self) -> bytes | None:
        """Return the nearest peer that owes no pong. One that is known to differ comes last."""
        peers = self._peers
        idle = [node for node, peer in peers.items() if not peer.open_pings]
        return min(idle, key=lambda n: (peers[n].in_sync is False, peers[n].last_rtt_s), default=None)
