"""The addresses of possible peers, and when to dial each.

In order of trust: `--join` addresses are never given up. Those of former peers, and those that peers name,
are dialled for a day. Saved ones are dialled until any link is up, since that peer names the rest. Hints from
beacons can be forged, so they come last and are rate-limited (`beacon_hints.py`).

A `--join` value that has led to a member of the registry is *optional*: it is still dialled, but nothing
waits for it or misses it, because the registry says who belongs to the cluster.

An address is *hidden* if it has never given a link, and has failed several times while others reached its
node. It keeps its long backoff while that node comes and goes, and is dialled once when our last link ends,
or our last link to a `--join` address.

An address with a dial in flight is never evicted, because the limits of `dial_limits.py` count it.
"""

from collections.abc import Callable, Collection, Container, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from math import inf
from random import Random

from cachetools import LRUCache

from cluster.address import has_ip
from cluster.membership.beacon_hints import Hints
from cluster.membership.dial_limits import Candidate, has_member_slot, may_dial
from cluster.pacing import backoff_s
from cluster.protocol.engine_io import DialFailed, DialPeer, Effect, Now, ResolveName
from cluster.protocol.messages import Member
from cluster.token_bucket import TokenBucket

# Only beacons can come from strangers, so other sources have no rate limit.
BEACON_DIALS_PER_S = 5.0

BACKOFF_S_MIN, BACKOFF_S_MAX = 0.5, 30.0
# For a node that is reached through others. Most such nodes are behind NAT.
RELAYED_BACKOFF_S_MAX = 600.0
# With more hidden addresses than this, their pauses grow in proportion, so all together cost no more.
HIDDEN_AT_FULL_RATE = 16
# After so many failed dials of such a node, hearing its address again no longer cuts the pause short.
HURRIED_TRIES_MAX = 6
# For `--join` without any link. A dial takes 3 s, so a node links within 5 s of its network's return.
ALONE_PAUSE_S_MAX = 1.5
# Gives the lower id a head start, to avoid simultaneous dials.
HIGHER_ID_WAITS_S = 0.3
# One shared delay while the dial limits are reached. With a timer for each, 200 dead addresses would wake the
# node 1,900 times a second and take 12 % of a core.
HELD_WAIT_S = 0.1

# Hints not counted. A full table ignores addresses from peers; any other evicts the one lost longest ago.
CANDIDATES_MAX = 1024

# A beacon cuts a backoff short only if more than this is left.
BEACON_SKIPS_S = 0.1
# Then the hint is dropped; a live node will send another beacon.
BEACON_TRIES_MAX = 3

# How long a former peer is dialled.
MEMBER_FORGET_S = 24 * 3600.0

# How long to skip an address that led to ourselves. Later it may be another node's. The skip ends sooner
# if the network may have changed, and does not hold against another node's beacon.
OWN_S = 3600.0

# Between lookups of a `--join` name.
RESOLVE_S = 30.0
# Caps the `--join` backoff of a starting node. Otherwise a container whose network is up after 16 s might
# retry only after 30 s, when it no longer waits for its cluster.
JOINING_PAUSE_S_MAX = 5.0

# Selects, from the candidates that are due, those to dial.
Choice = Callable[[Sequence[Candidate]], list[Candidate]]


@dataclass(slots=True)
class _JoinAddress:
    next_s: float = 0.0  # when to look up the host name again
    attempts: int = 0
    error: str = ""
    listed: Sequence[str] = ()  # what the last successful lookup returned
    addresses: list[str] = field(default_factory=list[str])  # the same without our own addresses


class Candidates:
    def __init__(self, node_id: bytes, linked: Collection[bytes], join: Iterable[str], rng: Random) -> None:
        self._node_id = node_id
        self._linked = linked  # a live view
        self._rng = rng
        self._join = {name: _JoinAddress() for name in join}
        self._known: dict[str, Candidate] = {}
        self._hints = Hints()
        self._own: LRUCache[str, float] = LRUCache(CANDIDATES_MAX)  # our addresses, and until when to skip
        self._dial_tokens = TokenBucket(BEACON_DIALS_PER_S)
        self._held_s = 0.0
        self._reached: Collection[bytes] = ()
        self._departed: Collection[bytes] = ()
        self.joining = False  # whether this node waits for an answer from a `--join` address
        self.optional: set[str] = set()  # of the `--join` values

    # --- questions --------------------------------------------------------------------------------------

    @property
    def unlinked(self) -> bool:
        """Whether any known address, hints included, lacks its link."""
        return any(True for _ in self.missing())

    @property
    def lost(self) -> list[Candidate]:
        """The trusted addresses that should have a link and have none."""
        return [c for c in self.missing() if not c.beacon]  # addresses from beacons may be false

    @property
    def expects_peers(self) -> bool:
        """Whether `--join` or an earlier run names a node that is not this one."""
        others = any(join.addresses or not join.listed for join in self._awaited().values())
        return others or any(c.saved and not c.port_closed for c in self._known.values())

    def heard_in_vain(self, now: Now) -> dict[str, str]:
        """Return the addresses from beacons that cannot be dialled, each with the error."""
        return self._hints.unanswered({*self._reached, *self._linked}, now.s)

    @property
    def passive(self) -> list[Candidate]:
        """HyParView's passive view: unlinked, and with no failed dial."""
        return [c for c in self._known.values() if not c.attempts and self._is_unlinked(c)]

    @property
    def join_errors(self) -> dict[str, str]:
        return {name: join.error for name, join in self._awaited().items() if join.error}

    def is_trusted(self, address: str) -> bool:
        """Whether the user, a peer or an earlier link named this address, and not only a beacon."""
        return address in self._known

    def is_reached(self, address: str) -> bool:
        """Whether some path leads to the node that is known to have this address."""
        return address in self._known and self._known[address].node_id in self._reached

    def joined(self, now: Now) -> bool:
        """Whether a `--join` address has led to a peer, or all of them are surely vacant."""
        return bool(self._met()) or all(
            join.listed and all(self._is_vacant(address, now) for address in join.listed)
            for join in self._awaited().values()
        )

    @property
    def untried(self) -> bool:
        """Whether the first lookup or dial of an address is still to end. Beacons do not count, because
        strangers can send them."""
        return any(not (join.listed or join.attempts) for join in self._join.values()) or any(
            not (c.attempts or c.error) and self._is_unlinked(c) for c in self._known.values()
        )

    def has_ended(self, peer: bytes, address: str) -> bool:
        """Return whether the lost `peer` surely no longer runs: its port is closed, or another node's."""
        known = self._known.get(address)
        return known is not None and (known.port_closed or known.node_id not in (peer, None))

    @property
    def join_silence(self) -> dict[str, str]:
        """The `--join` addresses that have not led to a peer, each with the reason."""
        unknown = {n: j.error or "not looked up yet" for n, j in self._awaited().items() if not j.listed}
        silent = (c for c in self._known.values() if c.join and c.join not in self.optional)
        return unknown | {c.address: c.error or "no answer yet" for c in silent}

    @property
    def is_join_refused(self) -> bool:
        """Whether the last dial of a `--join` address, optional or not, has ended in a refusal.

        A clock in doubt does not count, or one wrong clock would hold all nodes that start together.
        """
        return any(c.join and c.refused and not c.is_clock_in_doubt for c in self._known.values())

    def failed_dials(self, address: str) -> int:
        """Return how many dials of this address have failed in a row."""
        return self._known[address].attempts if address in self._known else 0

    def is_optional(self, address: str) -> bool:
        return address in self._known and self._known[address].join in self.optional

    @property
    def deadline_s(self) -> float | None:
        waiting = self._waiting(self._all())
        if waiting and not has_member_slot([c for c in self._all() if c.in_flight]):
            # The others wait for the end of a dial, which is an input and needs no timer.
            waiting = [c for c in waiting if c.beacon or c.join is not None]
        times = [self._due_s(c) for c in waiting]
        times += [join.next_s for join in self._join.values()]
        return min(times, default=None)

    # --- what has happened ------------------------------------------------------------------------------

    def remember(self, addresses: Iterable[str]) -> None:
        """Add the addresses saved by an earlier run."""
        for address in addresses:
            self._promote(address).saved = True

    def link_up(self, peer: bytes, address: str) -> None:
        """Keep `address` for the peer, and forget its other addresses."""
        self._own.pop(address, None)
        candidate = self._promote(address)
        for other, each in list(self._known.items()):
            if each.node_id == peer and each.join is None and (other == address or not each.in_flight):
                del self._known[other]
        candidate.node_id, candidate.in_flight = peer, False
        candidate.has_linked = True
        candidate.attempts, candidate.lost_s, candidate.error = 0, None, ""
        candidate.refused = candidate.port_closed = candidate.forgotten = False
        self._known[address] = candidate

    def link_down(self, peer: bytes, reason: str, now: Now) -> None:
        if not self._linked:  # This node may be moving, and a peer may get its address.
            self._own.clear()
        ours = [c for c in self._known.values() if c.node_id == peer]
        for candidate in ours:
            candidate.next_s = now.s + self._head_start(peer) + self._rng.uniform(0.0, 0.1)
            candidate.lost_s, candidate.error = now.s, reason
        # While this address was linked, other addresses of the same host name were dialled seldom. Dial them
        # soon.
        met = self._met()
        unmet = {c.join for c in ours if c.join is not None} - met
        # Without a link, this node may have moved to the network of a hidden address. Without its servers,
        # such an address may be the only way out of its site.
        needs_hidden = not self._linked or (unmet and not met)
        for candidate in self._known.values():
            is_unmet = candidate.join in unmet and (candidate.node_id is None or not self._linked)
            if is_unmet or (candidate.is_hidden and needs_hidden):
                candidate.next_s = min(candidate.next_s, now.s + BACKOFF_S_MIN)

    def add_members(
        self, members: Iterable[Member], now: Now, *, hurry: bool = True, head_start: bool = True
    ) -> None:
        """Add nodes that a peer named. `hurry` cuts their backoff short; `head_start` lets the lower id dial
        first.
        """
        for member in members:
            ours = member.node_id == self._node_id or self._is_own(member.address, now)
            if ours or member.node_id in self._linked:
                continue
            next_s = now.s + (self._head_start(member.node_id) if head_start else 0.0)
            known = self._known.get(member.address)
            if known is not None:
                known.saved = False
                if known.node_id not in self._linked:
                    known.node_id = member.node_id
                is_relayed = known.attempts > HURRIED_TRIES_MAX and member.node_id in self._reached
                if hurry and not (is_relayed or known.is_hidden):
                    known.next_s = min(known.next_s, next_s)
            elif len(self._known) < CANDIDATES_MAX and has_ip(member.address):
                candidate = self._promote(member.address)
                candidate.node_id, candidate.next_s, candidate.lost_s = member.node_id, next_s, now.s

    def graph_changed(self, reached: Collection[bytes], departed: Collection[bytes], now: Now) -> None:
        """Note the nodes that some path leads to, and those that the roster shows. Neither kind is `lost`."""
        before, self._reached, self._departed = self._reached, frozenset(reached), departed
        self._hints.reached({*before, *reached, *self._linked})
        for candidate in self._known.values():
            if candidate.is_hidden:
                continue
            if candidate.node_id not in reached:  # a direct link may be the only way now
                candidate.next_s = min(candidate.next_s, now.s + BACKOFF_S_MAX)
            elif candidate.node_id not in before and candidate.attempts and not candidate.refused:
                candidate.attempts = 0  # the fault that cut it off may have cut this link too
                candidate.next_s = min(candidate.next_s, now.s + self._head_start(candidate.node_id or b""))

    def forget(self, nodes: Collection[bytes], address: str = "") -> None:
        """Stop dialling these nodes and this address, except for `--join`."""
        for candidate in list(self._known.values()):
            if (candidate.node_id in nodes or candidate.address == address) and self._is_unlinked(candidate):
                if candidate.join is None and not candidate.in_flight:
                    del self._known[candidate.address]
                else:
                    candidate.node_id, candidate.forgotten = None, candidate.join is None

    def join_addresses(self) -> list[str]:
        """Return what the `--join` entries have last resolved to."""
        return [address for join in self._join.values() for address in join.listed]

    def joins_to(self, nodes: Collection[bytes], addresses: Collection[str]) -> set[str]:
        """Return the `--join` entries that lead only to these nodes or addresses."""
        theirs = {a for a, c in self._known.items() if c.node_id in nodes or a in addresses}
        return {n for n, join in self._join.items() if join.addresses and theirs.issuperset(join.addresses)}

    def make_optional(self, nodes: Collection[bytes], addresses: Collection[str]) -> None:
        """Stop waiting for the `--join` values that are or lead to one of these addresses or nodes."""
        self.optional.update(name for name in self._join if name in addresses)
        self.optional.update(
            c.join for a, c in self._known.items() if c.join and (c.node_id in nodes or a in addresses)
        )

    def drop_join(self, name: str) -> None:
        """Give up a `--join` entry. Its addresses become ordinary ones."""
        self._join.pop(name, None)
        self.optional.discard(name)
        for candidate in self._known.values():
            if candidate.join == name:
                candidate.join = None

    def beacon(self, node_id: bytes, address: str, now: Now) -> float | None:
        """Return when to dial the sender, or None."""
        if node_id == self._node_id or node_id in self._linked:
            return None
        known = self._known.get(address)
        if known is not None:
            # There is a node at this address again, perhaps a different one, so dial it soon. The number of
            # such dials is limited, because anybody can send beacons.
            another = known.node_id != node_id
            hurry = (another or not known.refused) and known.next_s > now.s + BEACON_SKIPS_S
            if hurry and (another or known.attempts > 1) and self._dial_tokens.take(now.s):
                known.node_id = None if another else node_id
                known.attempts, known.next_s = 0, now.s
            return None if known.in_flight else self._due_s(known)
        new = self._hints.on_beacon(address, node_id, now.s + self._head_start(node_id), now.s)
        return None if new is None else self._due_s(new)

    def resolved(self, name: str, addresses: Sequence[str], reason: str, now: Now) -> None:
        if (join := self._join.get(name)) is None:  # dropped during the lookup
            return
        found = [a for a in addresses if not self._is_own(a, now)]
        join.error, join.attempts = reason, 0 if found else join.attempts + 1
        pause_s = RESOLVE_S if found else self._backoff_s(join.attempts)
        join.next_s = now.s + self._join_pause_s(pause_s, failed=not addresses)
        join.listed = addresses or join.listed
        if not found:
            return
        for address in set(join.addresses).difference(found):
            stale = self._known.get(address)
            if stale is not None and stale.in_flight:
                found.append(address)  # forget it next time, because dials are counted in this table
            elif stale is not None and self._is_unlinked(stale):
                del self._known[address]
        for address in found:
            self._promote(address).join = name
        join.addresses = found

    def dial_failed(self, event: DialFailed, now: Now) -> None:
        candidate: Candidate | None = self._known.get(event.address) or self._hints.get(event.address)
        if candidate is None:
            return
        candidate.in_flight, candidate.error = False, event.reason
        candidate.refused, candidate.port_closed = event.refused, event.port_closed
        candidate.is_clock_in_doubt = event.is_clock_in_doubt
        candidate.attempts += 1
        if event.node_id is not None:
            candidate.node_id = event.node_id
        spare = candidate.node_id is None and candidate.join in self._met()
        is_relayed = candidate.node_id in self._reached and not event.refused
        if event.refused:  # A node has answered, so nothing blocks the way.
            candidate.futile_dials = 0
        elif is_relayed:
            candidate.futile_dials += 1
        most_s = RELAYED_BACKOFF_S_MAX if is_relayed or candidate.is_hidden else BACKOFF_S_MAX
        pause_s = self._backoff_s(inf if spare else candidate.attempts, most_s)
        if candidate.is_hidden:
            pause_s *= max(1.0, sum(c.is_hidden for c in self._known.values()) / HIDDEN_AT_FULL_RATE)
        if candidate.join is not None:
            pause_s = self._join_pause_s(pause_s, failed=not event.refused)
        candidate.next_s = now.s + pause_s
        if candidate.forgotten:
            del self._known[event.address]
        elif candidate.saved:
            if self._linked:
                del self._known[event.address]
            elif candidate.lost_s is None:
                candidate.lost_s = now.s
        if candidate.beacon:
            self._hints.failed(candidate, now.s)
        if candidate.beacon and not event.refused and candidate.attempts >= BEACON_TRIES_MAX:
            self._hints.drop(event.address)

    def mark_own(self, address: str, now: Now) -> None:
        known = self._known.pop(address, None)
        if known is not None and known.has_linked:  # We have a peer's address, so it may have ours.
            self._own.clear()
        self._own[address] = now.s + OWN_S
        self._hints.drop(address)
        for join in self._join.values():
            join.addresses = [other for other in join.addresses if other != address]

    # --- what to do -------------------------------------------------------------------------------------

    def tick(self, now: Now, choose: Choice | None = None) -> list[Effect]:
        effects: list[Effect] = []
        for name, join in self._join.items():
            if join.next_s <= now.s:
                join.next_s = now.s + RESOLVE_S
                effects.append(ResolveName(name))
        for candidate in self._spare():
            if candidate.lost_s is not None and now.s - candidate.lost_s > MEMBER_FORGET_S:
                del self._known[candidate.address]
        return effects + self._dials(now, choose)

    def shrink(self, count_max: int, listed: Container[object], rng: Random) -> None:
        """Evict down to `count_max` addresses. Those of `--join` and of peers stay."""
        excess = len(self._known) - count_max
        if excess <= 0:
            return
        spare = self._spare()
        rng.shuffle(spare)
        # First the nodes on the member list, in random order, because we can find them there again. Then
        # nodes that we were never linked with, and then nodes whose links ended longest ago.
        spare.sort(key=lambda c: (c.node_id not in listed, bool(c.error), c.lost_s or 0.0))
        for candidate in spare[:excess]:
            del self._known[candidate.address]

    def _dials(self, now: Now, choose: Choice | None) -> list[Effect]:
        everybody = self._all()
        in_flight = [c for c in everybody if c.in_flight]
        due = [c for c in self._waiting(everybody) if c.next_s <= now.s]
        # Addresses from beacons come last, because they may be false.
        due.sort(key=lambda c: (c.beacon, c.saved, self._hints.rank(c) if c.beacon else (c.next_s, 0, 0.0)))
        # A hundred hidden addresses take a minute, for which a second server must not wait.
        due.sort(key=lambda c: c.beacon or c.is_hidden)
        effects: list[Effect] = []
        for candidate in due if choose is None else choose(due):
            held = not may_dial(candidate, in_flight)
            if held or (candidate.beacon and not self._dial_tokens.take(now.s)):
                self._held_s = now.s + HELD_WAIT_S
                continue
            candidate.in_flight = True
            in_flight.append(candidate)
            if candidate.beacon:
                self._hints.dialled(candidate, now.s)
            effects.append(DialPeer(candidate.address, is_hint=candidate.beacon))
        return effects

    def _promote(self, address: str) -> Candidate:
        """Return the trusted entry for `address`, made from its hint or from scratch if there is none."""
        candidate = self._known.get(address) or self._hints.drop(address) or Candidate(address)
        candidate.beacon = candidate.saved = False
        if address not in self._known and len(self._known) >= CANDIDATES_MAX and (spare := self._spare()):
            del self._known[min(spare, key=lambda c: c.lost_s or 0.0).address]
        self._known[address] = candidate
        return candidate

    def _spare(self) -> list[Candidate]:
        """Return the entries that may be evicted."""
        return [c for c in self._waiting(self._known.values()) if c.join is None]

    def _waiting(self, candidates: Iterable[Candidate]) -> list[Candidate]:
        """Return the candidates that have neither a link nor a dial in flight."""
        # This runs with each tick. In a full mesh nearly all have a link, so the first test spares a call.
        unlinked = [c for c in candidates if c.node_id not in self._linked]
        return [c for c in unlinked if not c.in_flight and self._is_unlinked(c)]

    def _all(self) -> list[Candidate]:
        return [*self._known.values(), *self._hints.all()]

    def missing(self) -> Iterator[Candidate]:
        """Yield the addresses, hints included, whose node is neither reached nor in the roster."""
        # If we have a link to one address of a host name, its other addresses may belong to the same node.
        # They are left out here, but still dialled now and then, because they may belong to other nodes.
        shown = (c for c in self._known.values() if c.node_id in self._departed)
        met = self._met() | {c.join for c in shown if c.join}
        unlinked = (c for c in self._all() if self._is_unlinked(c) and not c.forgotten)
        unlinked = (c for c in unlinked if c.join not in self.optional)
        unknown = (c for c in unlinked if c.node_id not in self._reached and c.node_id not in self._departed)
        return (c for c in unknown if not (c.node_id is None and c.join in met))

    def _awaited(self) -> dict[str, _JoinAddress]:
        return {name: join for name, join in self._join.items() if name not in self.optional}

    def _met(self) -> set[str | None]:
        """Return the `--join` values that lead to a current peer."""
        at = {a for a, c in self._known.items() if c.node_id in self._linked}
        return {name for name, join in self._join.items() if not at.isdisjoint(join.addresses)}

    def _is_own(self, address: str, now: Now) -> bool:
        return now.s < self._own.get(address, 0.0)

    def _is_vacant(self, address: str, now: Now) -> bool:
        # Silence and a missing route prove nothing: both are normal in the first seconds of a container.
        known = self._known.get(address)
        return self._is_own(address, now) or (known is not None and known.port_closed)

    def _due_s(self, candidate: Candidate) -> float:
        return max(candidate.next_s, self._held_s)

    def _is_unlinked(self, candidate: Candidate) -> bool:
        return candidate.node_id != self._node_id and candidate.node_id not in self._linked

    def _head_start(self, node_id: bytes) -> float:
        return 0.0 if self._node_id < node_id else HIGHER_ID_WAITS_S

    def _join_pause_s(self, pause_s: float, *, failed: bool) -> float:
        """Shorten the pause before the next try of a `--join` address. `failed`: nobody answered."""
        if failed and not self._linked:
            return min(pause_s, ALONE_PAUSE_S_MAX)
        return min(pause_s, JOINING_PAUSE_S_MAX) if self.joining else pause_s

    def _backoff_s(self, attempts: float, most_s: float = BACKOFF_S_MAX) -> float:
        # Jitter, against simultaneous dials.
        return backoff_s(attempts, BACKOFF_S_MIN, most_s) * self._rng.uniform(0.5, 1.0)
