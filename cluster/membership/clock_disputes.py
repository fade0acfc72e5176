"""Decide whether it is this node's clock that keeps it from linking with its peers.

A refusal only shows that two clocks differ. A node that agrees with any peer is taken to be right. A node
without such a peer is taken to be wrong if the other side has one, and between two lone nodes the one whose
clock has jumped since a peer last agreed with it, or else the newcomer, is.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from cachetools import TTLCache

from cluster.membership.candidates import BACKOFF_S_MAX
from cluster.membership.peers import LINKS_MAX, Peer
from cluster.protocol.engine_io import Now
from cluster.protocol.messages import Hello
from validator import FUTURE_MS_MAX

# 2026-01-01, before the first release. A machine without a clock battery boots with an earlier time.
PLAUSIBLE_FROM_MS = 1_767_225_600_000

# A refused node dials again within BACKOFF_S_MAX, so a dispute that is not renewed by then is over.
DISPUTE_S = BACKOFF_S_MAX + 15.0

# Of two nodes that started this close together, both count as newcomers.
SAME_AGE_S = 0.5


@dataclass(frozen=True, slots=True)
class _Dispute:
    reason: str
    # What the peer's `Hello` showed; None if we dialled, because a peer that refuses us sends none.
    links: int | None = None
    older: bool = False  # and sought by us
    plausible: bool = True  # also if its time is unknown
    hearsay: bool = False  # from an unknown party; counts only while our own clock is implausible


class ClockDisputes:
    """The peers with which this node cannot link because of a clock, by address."""

    def __init__(self, peers: Mapping[bytes, Peer], started_s: float) -> None:
        self._peers = peers
        self._now_s = started_s
        self._steady_since_s = started_s  # the start or the last jump
        self._disputes = TTLCache[str, _Dispute](LINKS_MAX, DISPUTE_S, timer=lambda: self._now_s)
        self._any = False  # lets a post skip the cache
        self._confirmed = False  # whether a peer has ever agreed with our clock
        self._shift_ms = 0  # the sum of the jumps since then
        self._jumped_s: float | None = None  # the last jump, until a peer agrees again

    def refused(
        self, address: str, reason: str, theirs: Hello | None, their_ms: int | None, now: Now, *, sought: bool
    ) -> None:
        """Note a handshake that failed because of a clock.

        Args:
            their_ms: the peer's clock, if its refusal told it.
            sought: whether this node asked for the link. If not, it is no newcomer, and without a `Hello`
                the other side may be anybody: a TLS alert or an expired certificate needs no key.
        """
        self._now_s = now.s
        if theirs is not None:
            their_age_s = (theirs.wall_ms - theirs.incarnation) / 1000
            older = sought and their_age_s > now.s - self._steady_since_s - SAME_AGE_S
            dispute = _Dispute(reason, theirs.links, older, theirs.wall_ms >= PLAUSIBLE_FROM_MS)
        elif sought or now.wall_ms < PLAUSIBLE_FROM_MS:  # then ours is wrong, whoever says so
            known = self._disputes.get(address)
            informed = known is not None and known.links is not None
            dispute = known if known and informed else _Dispute(reason, hearsay=not sought)
            if their_ms is not None:
                dispute = replace(dispute, plausible=their_ms >= PLAUSIBLE_FROM_MS)
        else:
            return
        self._disputes[address], self._any = dispute, True

    def failed(self, address: str) -> None:
        """Note a dial that failed for another reason, for example because the peer is gone."""
        self._disputes.pop(address, None)

    def agreed(self) -> None:
        """Note that a peer has accepted our clock."""
        self._confirmed, self._shift_ms, self._jumped_s, self._any = True, 0, None, False
        self._disputes.clear()

    def jumped(self, by_ms: int, now: Now) -> list[str]:
        """Note that our wall clock was set. Return the addresses to dial now, to learn if that mended it."""
        self._now_s = self._jumped_s = self._steady_since_s = now.s
        self._shift_ms += by_ms
        again = [address for address, dispute in self._disputes.items() if not dispute.hearsay]
        for address in set(self._disputes).difference(again):
            self._disputes.pop(address, None)
        # Linked peers agreed with the old time, and will close their links at the next ping.
        for peer in self._peers.values():
            reason = f"this node's clock jumped by {by_ms / 1000:+.0f} s, and the peer has not accepted that"
            self._disputes[peer.address], self._any = _Dispute(reason), True
        return again

    @property
    def has_witness(self) -> bool:
        """Whether a linked peer has compared clocks with this node since the last jump."""
        return any(self._jumped_s is None or p.pinged_s > self._jumped_s for p in self._peers.values())

    @property
    def pending(self) -> bool:
        """Whether there may be a `verdict`. False means that it is surely empty."""
        return self._any

    def verdict(self, now: Now) -> str:
        """Return why this node's clock is taken to be wrong, or an empty text."""
        self._now_s = now.s
        if self.has_witness:
            self.agreed()
        disputes = list(self._disputes.items())
        self._any = bool(disputes)
        for address, dispute in disputes:
            if self._loses(dispute, now):
                return f"no peer accepts this node's clock ({address}: {dispute.reason})"
        return ""

    def _loses(self, dispute: _Dispute, now: Now) -> bool:
        if now.wall_ms < PLAUSIBLE_FROM_MS:
            return True
        if dispute.hearsay or not dispute.plausible:
            return False
        if dispute.links:
            return True
        if self._confirmed:
            return abs(self._shift_ms) > FUTURE_MS_MAX
        return dispute.links is None or dispute.older
