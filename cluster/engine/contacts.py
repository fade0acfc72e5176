"""What this node has heard from whom since its start or last pause.

Whoever concludes something from silence, such as that a report is missing, must know that the silence is not
its own. Frames that waited in a socket during a pause are old news, so only a new ping's pong is an answer.

After a start or a *sleep*, which is a long pause, the node waits for all nodes that it knows of. After a
short pause, such as a stall or a step of the clock, it waits only for those to which it was linked. So pauses
that come again and again do not renew the wait for a node that is gone.
"""

from collections.abc import Collection, Sequence
from math import inf

from msgspec import Struct

from cluster.broadcast.pull import ASK_TIMEOUT_S
from cluster.membership.peers import Membership, Peer
from cluster.membership.roster import Roster
from cluster.protocol.engine_io import Now
from cluster.registry.machines import Machines
from cluster.sync.reconciliation import STABLE_AGE_MS, Reconciliation

# A jump of more than this in either clock. The monotonic one stands still in a suspend. A step back
# of up to twice this can pass unnoticed, because the time between two inputs hides a part of it.
PAUSE_S = 3.0

# For so long after a start or pause, it is noted who has answered.
WAKING_S = 60.0

# A pause is a sleep if either clock has jumped by more than this.
SLEEP_S = 60.0

# Once sleeps in quick succession have made a node wait in vain for so long, further ones count as short.
RESTLESS_S = 2 * WAKING_S


class Contact(Struct, frozen=True, gc=False):
    """A linked peer.

    Attributes:
        clock_ms: its wall clock in its latest ping or pong; 0 before the first.
        answered: since this node's start or last pause.
        in_sync: it had the same records at the last ping, or a full store makes it useless to wait for that.
        compared_s: when the latest complete comparison of all records on this link began; -inf if none.
        comparing: such a comparison is queued or runs, or what it found is still on its way, or the peer's
            registry is. A comparison with a peer that only lacks this node's records does not count.
        sync_age_s: see `Peer.sync_age_s`.
        can_agree: neither store is full, and pings compare records.
        is_crowded_out: its pushes arrive late, and may hold up records that come only on request: those that
            it has announced, and until the two have agreed or compared, those from before the link came up.
        urgent_ms: while its urgent pushes arrive late, the time stamp of the last one. A link keeps their
            order, so only newer urgent records may still wait in its outbox.
    """

    node_id: bytes
    up_s: float
    clock_ms: int
    offset_ms: int
    answered: bool
    in_sync: bool
    compared_s: float
    comparing: bool
    sync_age_s: float = 0.0
    can_agree: bool = True
    is_crowded_out: bool = False
    urgent_ms: int | None = None


class Contacts(Struct, frozen=True):
    """A snapshot.

    Attributes:
        awake_s: the start, or the end of the last pause.
        lost_s: when a link last ended without a goodbye.
        unheard: a node that this one waits for is out of reach, and has neither answered nor said goodbye.
        relayed: some nodes are reached only through others.
        slept_s: the end of the last sleep; -inf if there was none.
        is_roaming, has_laptops: see `Machines`.
    """

    awake_s: float
    lost_s: float
    peers: Sequence[Contact]
    unheard: bool
    relayed: bool
    slept_s: float = -inf
    is_roaming: bool = False
    has_laptops: bool = False


class ContactLog:
    def __init__(
        self,
        membership: Membership,
        roster: Roster,
        reconciliation: Reconciliation,
        saved: Sequence[str],
        registries_awaited: Collection[bytes],
    ) -> None:
        self._membership = membership
        self._roster = roster
        self._reconciliation = reconciliation
        self._registries_awaited = registries_awaited  # a live view of `Exchange.awaited`
        self._saved = set(saved)  # not linked yet; `Candidates` forgets them as soon as any link is up
        self._answered: dict[bytes, str] = {}  # with its address
        self._stale_seqs: dict[bytes, int] = {}  # the last ping before the pause, by peer
        self._paused = False
        self._awake_s = self._slept_s = self._lost_s = -inf
        self._all_awaited_s = -inf  # until when this node waits for all that it knows of
        self._awaited_s: dict[bytes, float] = {}  # the same for each peer that was linked at a pause
        self._long_pause_s = -inf  # the end of the last long pause, even if that counted as short
        self._restless_s = 0.0  # how long this node has run between long pauses while a node was unheard

    def check_pause(self, last: Now, now: Now, deadline_s: float) -> None:
        """Notice whether this node was paused, and if so distrust its earlier contacts.

        `last` is the time of the engine's previous input, and `deadline_s` when it wanted the next.
        """
        if last.s == -inf:
            self._awake_s = now.s
            self._all_awaited_s = now.s + WAKING_S
        elif timer_is_late(last, now, deadline_s) or wall_clock_jumped(last, now):
            if max(now.s - last.s, abs(now.wall_ms - last.wall_ms) / 1000) > SLEEP_S:
                self._note_long_pause(last, now)
            self._awaited_s = {node: until_s for node, until_s in self._awaited_s.items() if now.s < until_s}
            self._awaited_s |= dict.fromkeys(self._membership.peers, now.s + WAKING_S)
            self._awake_s, self._paused = now.s, True
            self._answered.clear()
            self._saved.clear()
            self._stale_seqs = {node: peer.ping_seq for node, peer in self._membership.peers.items()}

    def _note_long_pause(self, last: Now, now: Now) -> None:
        ran_s = last.s - self._long_pause_s
        self._long_pause_s = now.s
        if ran_s < RESTLESS_S and self._unheard():
            self._restless_s += ran_s
        else:
            self._restless_s = 0.0
        if self._restless_s < RESTLESS_S:
            self._slept_s = now.s
            self._all_awaited_s = now.s + WAKING_S

    def link_up(self, node: bytes, address: str, now: Now) -> None:
        self._saved.discard(address)
        self._stale_seqs.pop(node, None)
        if not self._paused:  # after a pause, even a handshake may have waited in a socket
            self._note_answer(node, now)

    def link_down(self, now: Now, *, stopped: bool) -> None:
        if not stopped:
            self._lost_s = now.s

    def pong(self, node: bytes, seq: int, now: Now) -> None:
        if seq > self._stale_seqs.get(node, 0):
            self._note_answer(node, now)

    def snapshot(self, now: Now, machines: Machines, *, relayed: bool) -> Contacts:
        reconciliation = self._reconciliation
        peers = [
            Contact(
                node,
                peer.up_s,
                peer.clock_ms,
                peer.offset_ms,
                node in self._answered,
                peer.in_sync is not False or reconciliation.cannot_agree(node),
                reconciliation.compared_s.get(node, -inf),
                (reconciliation.is_comparing(node) and not self._only_trails(node, peer, now))
                or node in self._registries_awaited,
                sync_age_s=peer.sync_age_s(now.s),
                can_agree=not reconciliation.cannot_agree(node) and reconciliation.has_window(peer),
                is_crowded_out=self._may_hold_unpushed(node, peer) and _pushes_late(peer, now),
                urgent_ms=peer.urgent_ms if _is_late(peer, peer.urgent_s, peer.urgent_ms, now) else None,
            )
            for node, peer in self._membership.peers.items()
        ]
        is_waiting = now.s < max([self._all_awaited_s, *self._awaited_s.values()])
        return Contacts(
            awake_s=self._awake_s,
            lost_s=self._lost_s,
            peers=peers,
            unheard=is_waiting and self._unheard(),
            relayed=relayed,
            slept_s=self._slept_s,
            is_roaming=machines.is_roaming,
            has_laptops=machines.has_laptops,
        )

    def _only_trails(self, node: bytes, peer: Peer, now: Now) -> bool:
        """Return whether the peer lacks this node's records, and shows no sign of holding any others.

        Each round trip of a comparison with such a peer waits behind the backlog, and finds nothing. What the
        peer takes meanwhile arrives by push, against the direction of the backlog. But nobody pushes what it
        took before the link came up or this node woke, so the two must have agreed or compared since.
        """
        return (
            self._checked_s(node, peer) > self._awake_s
            and peer.is_slow
            and self._reconciliation.is_trailing(node)
            and not _pushes_late(peer, now)
        )

    def _may_hold_unpushed(self, node: bytes, peer: Peer) -> bool:
        """Return whether the peer may hold records that this node lacks, and that nobody pushes."""
        compared_s = self._reconciliation.compared_s.get(node, -inf)
        is_ignored = compared_s < peer.ignored_s and not peer.agreement.reaches(peer.ignored_s)
        is_unchecked = self._checked_s(node, peer) == -inf and peer.hello.records > 0
        return is_ignored or is_unchecked or self._reconciliation.owes_records(node)

    def _checked_s(self, node: bytes, peer: Peer) -> float:
        """Return when the two last agreed or compared on this link; -inf if never."""
        return max(self._reconciliation.compared_s.get(node, -inf), peer.synced_s or -inf)

    def _note_answer(self, node: bytes, now: Now) -> None:
        self._awaited_s.pop(node, None)
        if now.s < self._awake_s + WAKING_S:
            self._answered[node] = self._membership.peers[node].address

    def _unheard(self) -> bool:
        roster, candidates = self._roster, self._membership.candidates
        # A candidate forgets its node when the port closes, and a host name may have several addresses.
        missing, addresses = list(candidates.missing()), set(self._answered.values())
        joins = {c.join for c in missing if c.join and c.address in addresses}
        missing = [c for c in missing if c.address not in addresses and (c.node_id or c.join not in joins)]
        return (
            any(not known.stopped and node not in self._answered for node, known in roster.departed.items())
            or any(c.node_id not in self._answered for c in missing)
            or not all(map(candidates.is_reached, self._saved))
            or bool(candidates.join_errors)
            or candidates.untried
            or roster.callers_awaited
        )


def _pushes_late(peer: Peer, now: Now) -> bool:
    """Return whether old pushes still arrive, so that the peer has a backlog of its own for this node."""
    return _is_late(peer, peer.pushed_s, peer.pushed_ms, now)


def _is_late(peer: Peer, arrived_s: float, stamp_ms: int, now: Now) -> bool:
    """Return whether a push was old when it arrived, and arrived so recently that more may follow."""
    if now.s >= peer.due_s(arrived_s, ASK_TIMEOUT_S):
        return False
    arrived_ms = now.wall_ms - (now.s - arrived_s) * 1000
    return arrived_ms + peer.offset_ms - stamp_ms > STABLE_AGE_MS


def timer_is_late(last: Now, now: Now, deadline_s: float) -> bool:
    return now.s - max(deadline_s, last.s) > PAUSE_S


def wall_clock_jumped(last: Now, now: Now) -> bool:
    return abs((now.wall_ms - last.wall_ms) / 1000 - (now.s - last.s)) > PAUSE_S
