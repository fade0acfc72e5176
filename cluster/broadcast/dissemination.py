"""Push, announce and serve new records, by one of two algorithms: `mesh_tier.py` or `tree_tier.py`.

This module has what both share. `pull.py` requests what was announced and did not arrive. Each push and each
IHAVE names an origin:

    a node's id    A client of that node has posted the record. It is pushed along that node's tree.
    a fact's tree  The same for a node's member fact (`MemberList.tree`).
    NO_ORIGIN      Nobody pushes the record: it was requested, a session has found it, or it is large.
    NOBODY         Its origin seems dead (IHAVE only).
    FACTS          These are member facts of any nodes (IHAVE only).
"""

from collections.abc import Collection, Iterable, Sequence
from random import Random

from cluster.broadcast.announcements import ANNOUNCE_DELAY_S, Announcements, announce
from cluster.broadcast.mesh_tier import MeshTier
from cluster.broadcast.origin_watch import ORIGIN_SILENCE_S
from cluster.broadcast.pull import GRAFT_S_START, Pull
from cluster.broadcast.tier import Tier
from cluster.broadcast.tree_tier import TREE_GRAFT_S, TreeTier
from cluster.membership.member_list import MemberList
from cluster.membership.peers import Peer
from cluster.membership.topology import Topology
from cluster.protocol.codec import split_digests
from cluster.protocol.engine_io import Effect, Now, OutboxFull, RecordsReceived, Send, SendRecords, earliest
from cluster.protocol.items import Holdings
from cluster.protocol.messages import FACTS, NO_ORIGIN, Graft, IHave, Prune, Want
from validator import Record

# Larger records are only announced: one more round trip, but no duplicates. Measurements of Gossipsub put the
# break-even at 64 to 128 KiB.
PUSHED_RECORD_BYTES_MAX = 64 * 1024

_SHORT = PUSHED_RECORD_BYTES_MAX // 8


def large_among(records: Iterable[Record]) -> list[bytes]:
    # The length in characters is free; that in bytes must be computed.
    return [r.digest for r in records if len(r.raw) > _SHORT and r.size_bytes > PUSHED_RECORD_BYTES_MAX]


class Dissemination:
    def __init__(
        self,
        peers: Collection[bytes],
        holdings: Holdings,
        members: MemberList,
        pull: Pull,
        topology: Topology,
        rng: Random,
    ) -> None:
        self._node_id = members.node_id
        self._peers = peers  # a live view
        self._holdings = holdings
        self._members = members
        self._pull = pull
        self._topology = topology
        self._announcements = Announcements(peers, members, topology, rng)
        # Both tiers stay alive, because the mesh's timers outlast a switch.
        self._mesh = MeshTier(peers, holdings, topology, pull, self._announcements)
        self._tree = TreeTier(peers, members, pull, self._announcements)
        self._tier: Tier = self._mesh
        self.partial = False  # see `HyParView.partial`
        self.duplicate_total = 0
        self.degraded_total = 0

    @property
    def pushed_total(self) -> int:
        return self._mesh.pushed_total + self._tree.pushed_total

    @property
    def deadline_s(self) -> float | None:
        """When `check_origins` and `tick` are due."""
        return earliest(
            self._announcements.records_due_s,
            self._announcements.facts_due_s,
            self._mesh.alive_due_s,
            self._mesh.origins.deadline_s,
        )

    def set_partial(self, *, partial: bool) -> None:
        self.partial = partial
        self._tier = self._tree if partial else self._mesh
        self._tree.trees.clear()
        self._pull.set_graft_timer(TREE_GRAFT_S if partial else GRAFT_S_START)

    # --- new records ------------------------------------------------------------------------------------

    def posted(self, digests: Sequence[bytes], large: Sequence[bytes], now: Now) -> list[Effect]:
        effects = self._tier.posted(digests, now) if digests else []
        if large:
            for peer in self._peers:
                effects += announce(peer, self._tier.announced_origin, large)
        return effects

    def publish_fact(self, fact: bytes, now: Now) -> list[Effect]:
        return self._tier.publish_fact(self._members.tree(fact), fact, now)

    def announce_facts(self, facts: Sequence[bytes], now: Now) -> None:
        """Offer facts that did not come along their trees."""
        self._announcements.queue(FACTS, self._node_id, facts, now)

    def received(self, event: RecordsReceived, now: Now, silence_s: float = ORIGIN_SILENCE_S) -> list[Effect]:
        """Pass on a peer's records. `silence_s` is `ORIGIN_SILENCE_S` for that link."""
        effects: list[Effect] = []
        admitted = event.admitted
        if event.origin:
            self._pull.pushed(event.peer, event.origin, now.s)
        expected = self._pull.arrived(admitted.stored, now.s)
        has_reached_all = not self.partial and self._mesh.received(event, now.s + silence_s)
        if event.of_page:
            # Copied records are old, and a node that lacks them copies them itself. But a short copy, such as
            # from a laptop that was away, should not wait for that node's next ping.
            if admitted.stored and not event.more and self._topology.children(event.peer):
                self._announcements.queue(NO_ORIGIN, event.peer, admitted.stored, now)
        elif admitted.stored and not has_reached_all:
            effects += self._forward(event, expected, now)
        if len(admitted.stored) > len(self._members.among(admitted.stored)):
            self._pull.resume()
        if admitted.known or admitted.ignored:
            self._pull.arrived(admitted.known, now.s)
            self._pull.forget(admitted.ignored)
        if admitted.known and not event.of_page:
            self.duplicate_total += len(admitted.known)
            effects += self._tier.received_twice(event, now)
        if admitted.full:
            self._pull.pause(now.s)
        return effects

    def _forward(self, event: RecordsReceived, expected: dict[bytes, bytes], now: Now) -> list[Effect]:
        """Forward newly stored records: push now, or announce later."""
        effects: list[Effect] = []
        stored, large = event.admitted.stored, event.admitted.large
        if event.origin and not (expected or large or self._members.among(stored)):
            return self._tier.pass_on(event.origin, event.peer, stored, now)
        # `expected` has the records that were announced before they came, each with its origin.
        by_origin: dict[bytes, list[bytes]] = {}
        pulled_facts: list[bytes] = []
        for digest in stored:
            tree = self._members.tree(digest)
            # If a peer sends a record that names no origin and that nobody announced, other peers may not
            # know it. So we announce it as if it were ours.
            origin = expected.get(digest, self._tier.announced_origin)
            if tree and not event.origin:
                pulled_facts.append(tree)
            if digest in large:
                effects += self._tier.pass_on_large(origin, event.peer, digest, now)
            else:
                by_origin.setdefault(tree or event.origin or origin, []).append(digest)
        for origin, digests in by_origin.items():
            effects += self._tier.pass_on(origin, event.peer, digests, now)
        if not event.origin:
            # We had to ask for these records, so other nodes may lack them too: announce without a pause.
            self._announcements.hurry(now.s + ANNOUNCE_DELAY_S)
        if pulled_facts and self.partial:
            effects.append(Send(event.peer, Graft(b"".join(pulled_facts))))
        return effects

    # --- messages from peers ----------------------------------------------------------------------------

    def ihave(self, peer: bytes, message: IHave, now: Now) -> None:
        origin = message.origin
        if self._pull.paused(now.s) and origin != FACTS:  # Member facts need no room in the store.
            return
        digests = split_digests(message.digests)
        missing = [d for d in digests if not (self._holdings.has(d) or self._members.has(d))]
        if origin not in (NO_ORIGIN, FACTS):
            self._tier.announced(peer, origin, missing, len(digests) - len(missing), now)
        elif missing:
            self._pull.announced(peer, origin, missing, now.s, at_once=True)

    def alive(self, peer: bytes) -> None:
        """Note that the peer has finished pushing for now, so that its silence is not taken for a crash."""
        self._mesh.origins.stop_waiting(peer)

    def want(self, peer: bytes, message: Want) -> list[Effect]:
        return [SendRecords(peer, split_digests(message.digests))]

    def prune(self, peer: bytes, message: Prune, now: Now) -> None:
        """Plumtree PRUNE: make the peer lazy for this origin."""
        if self.partial:
            self._tree.trees.pruned(message.origin, peer, now.s)

    def graft(self, peer: bytes, message: Graft) -> list[Effect]:
        return self._tree.grafted(peer, message)

    def outbox_full(self, event: OutboxFull, peer: Peer | None) -> list[Effect]:
        """Degrade a push to an IHAVE, or leave it to the peer's sessions."""
        self.degraded_total += len(event.digests)
        # On a slow link, the digests of a burst would hold up all records for minutes.
        if peer is None or (peer.is_slow and not event.is_urgent):
            return []
        return announce(event.peer, event.origin, event.digests)

    def link_up(self, peer: bytes) -> None:
        self._tree.trees.link_up(peer)
        self._mesh.links_changed()

    def link_down(self, peer: bytes, now: Now) -> None:
        self._pull.link_down(peer, now.s)
        self._tree.trees.link_down(peer)
        self._mesh.links_changed()
        self._mesh.rescue(peer, now)
        # Other nodes may lack the same records, so send our waiting announcements now.
        self._announcements.hurry(now.s)

    # --- time -------------------------------------------------------------------------------------------

    def check_origins(self, now: Now) -> list[Effect]:
        return self._mesh.check_origins(now)

    def tick(self, now: Now) -> list[Effect]:
        effects = self._tree.graft_new_parents() if self.partial else []
        effects += self._announcements.tick(now, self._tier.ihave_targets)
        for request in self._pull.tick(now.s):
            effects.append(Send(request.peer, Want(b"".join(request.digests))))
            if self.partial:
                effects += self._tree.graft_announcer(request)
        return effects
