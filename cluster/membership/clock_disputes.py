"""Decide whether it is this node's clock that keeps it from linking with its peers.

A refusal only shows that two clocks differ. A node that is linked with any peer is taken to be right.

Members tell each other what speaks for their clocks (`ClockClaim`), and judge by the same rule, so at most
one of two loses. The clock with the higher standing goes on:

    accepted   A peer has agreed with it since the node started, and it has not jumped since.
    started    No peer has judged it yet.
    jumped     It has jumped since a peer agreed with it.
    far        It is not accepted, and lies more than `FAR_MS` after the last time that its node saved.

Of two that have started, or have jumped, the later one goes on: a clock that has stood still is behind. But
if they started over `SAME_START_S` apart, the one that started first goes on. Of two that are far, the
earlier one goes on, and two that are accepted both do.

Before all of that, a clock that shows a time before `PLAUSIBLE_FROM_MS` loses, and one that differs from such
a clock goes on.

Where a claim is missing, as with a new node, a node is taken to be wrong if the other
side has a link, if its own clock has jumped since a peer last agreed with it, or else if it is the newcomer.
That is the node that joins the other, or the younger of two that look for each other.

With a cluster key, a difference of more than about a day makes the TLS handshake fail. A stranger could fake
that error, so a node believes it only from a `--join` address or the address of an earlier peer. Nodes that
meet by multicast alone therefore keep accepting posts, unless their time is before `PLAUSIBLE_FROM_MS`. Two
new nodes that `--join` each other both refuse.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import NamedTuple

from cachetools import LRUCache, TTLCache

from cluster.address import parse_address
from cluster.membership.candidates import BACKOFF_S_MAX
from cluster.membership.peers import LINKS_MAX, Peer
from cluster.protocol.engine_io import Now
from cluster.protocol.messages import (
    CLOCK_ACCEPTED,
    CLOCK_FAR,
    CLOCK_JUMPED,
    CLOCK_STARTED,
    ClockClaim,
    Hello,
)
from validator import FUTURE_MS_MAX

# 2026-01-01, before the first release. A machine without a clock battery boots with an earlier time.
PLAUSIBLE_FROM_MS = 1_767_225_600_000

# A refused node dials again within BACKOFF_S_MAX, so a dispute that is not renewed by then is over.
DISPUTE_S = BACKOFF_S_MAX + 15.0

# Of two nodes that started this close together, both count as newcomers.
SAME_AGE_S = 0.5

# Members that start this close together have both just started, as after a power cut. Otherwise the one that
# ran first goes on.
SAME_START_S = 900.0

# A clock that is wrong at the boot is usually set within this time, if it has a source.
FIRST_SETTING_S = 3600.0

# Longer than a power cut or a holiday, and shorter than the years by which a broken clock is usually wrong.
FAR_MS = 90 * 86_400_000


class ClockRefusal(NamedTuple):
    """A handshake that failed because of a clock, and what the peer has told of itself."""

    reason: str
    hello: Hello | None
    wall_ms: int | None
    claim: ClockClaim | None


class DisputingMember(NamedTuple):
    """`ahead_ms` is how far its clock is ahead of this node's, if it has told its time."""

    name: str
    ahead_ms: int | None


class _PeerClock(NamedTuple):
    """A peer's wall time and claim, when this node's monotonic clock showed `at_s`."""

    at_s: float
    wall_ms: int | None
    claim: ClockClaim | None

    def ahead_ms(self, now: Now) -> int | None:
        if self.wall_ms is None:
            return None
        return self.wall_ms + round((now.s - self.at_s) * 1000) - now.wall_ms


@dataclass(frozen=True, slots=True)
class _Dispute:
    reason: str
    # What the peer's `Hello` showed; None if we dialled, because a peer that refuses us sends none.
    links: int | None = None
    older: bool = False  # and sought by us
    plausible: bool = True  # also if its time is unknown
    hearsay: bool = False  # from an unknown party; counts only while our own clock is implausible
    clock: _PeerClock | None = None


class ClockDisputes:
    """The peers with which this node cannot link because of a clock, by address.

    Args:
        members: returns the names of the other members by their addresses.

    Attributes:
        saved_ms: the last time that this node has saved, if any. Without it, the node makes no claim.
    """

    def __init__(
        self, peers: Mapping[bytes, Peer], members: Callable[[], Mapping[str, str]], started_s: float
    ) -> None:
        self.saved_ms: int | None = None
        self._peers = peers
        self._members = members
        self._started_s = started_s
        self._now_s = started_s
        self._steady_since_s = started_s  # the start or the last jump
        self._disputes = TTLCache[str, _Dispute](LINKS_MAX, DISPUTE_S, timer=lambda: self._now_s)
        # Unlike `_disputes`, this keeps a member also while another peer agrees with this node.
        self._disputing = TTLCache[str, _PeerClock](LINKS_MAX, DISPUTE_S, timer=lambda: self._now_s)
        self._any = False  # lets a post skip the cache
        # The addresses of the peers that have accepted this clock, and their hosts. Only the host is known of
        # a caller that TLS refuses.
        self._accepted_by = LRUCache[str, None](2 * LINKS_MAX)
        self._was_refused = False  # in this run, by anybody else
        self._confirmed = False  # whether a peer has ever agreed with our clock
        self._shift_ms = 0  # the sum of the jumps since then
        self._jumped_s: float | None = None  # the last jump, until a peer agrees again

    def claim(self, now: Now) -> ClockClaim | None:
        """Return what speaks for this node's clock, or None if it is no member that knows others."""
        if self.saved_ms is None or not self._members():
            return None
        has_jumped = abs(self._shift_ms) > FUTURE_MS_MAX
        if self.has_witness or (self._confirmed and not has_jumped):
            standing = CLOCK_ACCEPTED
        elif now.wall_ms > self.saved_ms + FAR_MS:
            standing = CLOCK_FAR
        elif self._confirmed:
            standing = CLOCK_JUMPED
        else:
            standing = CLOCK_STARTED
        return ClockClaim(standing, round(now.s - self._started_s))

    def refused(self, address: str, refusal: ClockRefusal, now: Now, *, sought: bool) -> None:
        """Note a handshake that failed because of a clock.

        Args:
            sought: whether this node asked for the link. If not, it is no newcomer, and without a `Hello`
                the other side may be anybody: a TLS alert or an expired certificate needs no key.
        """
        self._now_s = now.s
        # If a peer had accepted this clock, the clock was not wrong at the boot, but has stood still since.
        self._was_refused |= address not in self._accepted_by
        reason, theirs, their_ms, claim = refusal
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
        if not dispute.hearsay:
            clock = _PeerClock(now.s, their_ms, claim)
            dispute = replace(dispute, clock=clock)
            if claim is not None or address in self._members():
                self._disputing[address] = clock
        self._disputes[address], self._any = dispute, True

    def failed(self, address: str) -> None:
        """Note a dial that failed for another reason, for example because the peer is gone."""
        self._disputes.pop(address, None)
        self._disputing.pop(address, None)

    def linked(self, address: str) -> None:
        """Note that this peer has accepted our clock."""
        self._disputing.pop(address, None)
        host, _ = parse_address(address)
        self._accepted_by[address] = self._accepted_by[host] = None
        self._agreed()

    def _agreed(self) -> None:
        self._confirmed, self._shift_ms, self._jumped_s, self._any = True, 0, None, False
        self._disputes.clear()

    def jumped(self, by_ms: int, now: Now) -> list[str]:
        """Note that our wall clock was set. Return the addresses to dial now, to learn if that mended it."""
        self._now_s = self._jumped_s = self._steady_since_s = now.s
        self._shift_ms += by_ms
        if abs(self._shift_ms) > FUTURE_MS_MAX:
            self._accepted_by.clear()
        again = [address for address, dispute in self._disputes.items() if not dispute.hearsay]
        for address in set(self._disputes).difference(again):
            self._disputes.pop(address, None)
        # Linked peers agreed with the old time, and will close their links at the next ping.
        for peer in self._peers.values():
            reason = f"this node's clock jumped by {by_ms / 1000:+.0f} s, and the peer has not accepted that"
            self._disputes[peer.address], self._any = _Dispute(reason), True
        return again

    def expects_correction(self, now: Now) -> bool:
        """Whether a jump now is more likely a correction than the end of a virtual machine's pause."""
        return self._was_refused or now.s - self._started_s < FIRST_SETTING_S

    @property
    def has_witness(self) -> bool:
        """Whether a linked peer has compared clocks with this node since the last jump."""
        return any(self._jumped_s is None or p.pinged_s > self._jumped_s for p in self._peers.values())

    @property
    def pending(self) -> bool:
        """Whether there may be a `verdict`. False means that it is surely empty."""
        return self._any

    def disputing_members(self, now: Now) -> list[DisputingMember]:
        """Return the members whose clocks differ from this node's, whoever is right."""
        self._now_s = now.s
        disputing = sorted(self._disputing.items())
        names = self._members() if disputing else {}
        return [
            DisputingMember(names.get(address, address), clock.ahead_ms(now)) for address, clock in disputing
        ]

    def verdict(self, now: Now) -> str:
        """Return why this node's clock is taken to be wrong, or an empty text."""
        self._now_s = now.s
        if self.has_witness:
            self._agreed()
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
        own = self.claim(now)
        if own is not None and dispute.clock is not None and dispute.clock.claim is not None:
            their_start_s = dispute.clock.at_s - dispute.clock.claim.running_s
            is_later = (dispute.clock.ahead_ms(now) or 0) < 0
            return _member_loses(
                own.standing, dispute.clock.claim.standing, self._started_s - their_start_s, is_later=is_later
            )
        if dispute.links:
            return True
        if self._confirmed:
            return abs(self._shift_ms) > FUTURE_MS_MAX
        return dispute.links is None or dispute.older


def _member_loses(own: int, theirs: int, started_later_s: float, *, is_later: bool) -> bool:
    """Return whether a member's clock loses against another's. `own` and `theirs` are their standings."""
    if own != theirs:
        return own < theirs
    if own == CLOCK_ACCEPTED:
        return False  # Each is one side of a cluster that has drifted apart.
    if own == CLOCK_FAR:
        return is_later
    if own == CLOCK_STARTED and abs(started_later_s) > SAME_START_S:
        return started_later_s > 0
    return not is_later
