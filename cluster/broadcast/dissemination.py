"""Push, announce and serve new records.

Mesh tier: the origin pushes to all its peers. If it is not linked with every node, receivers forward along
the shortest-path tree (`topology.py`). Then, or if the origin seems to have crashed (`origin_watch.py`), each
receiver also sends IHAVE to a few neighbours, which repairs what a stale table misses.

Partial views: Plumtree, with one tree per origin (`plumtree.py`). In both tiers `pull.py` requests what was
announced and did not arrive.
"""

from collections.abc import Collection, Iterable, Sequence
from random import Random
from zlib import crc32

from cluster.broadcast.origin_watch import ALIVE_AFTER_S, ORIGIN_SILENCE_S, OriginWatch
from cluster.broadcast.plumtree import Plumtree
from cluster.broadcast.pull import GRAFT_S_START, Pull
from cluster.membership.member_list import MemberList
from cluster.membership.topology import Topology
from cluster.protocol.codec import split_digests, split_node_ids
from cluster.protocol.engine_io import (
    Effect,
    Now,
    OutboxFull,
    PushRecords,
    RecordsReceived,
    Send,
    SendRecords,
    earliest,
)
from cluster.protocol.items import Holdings
from cluster.protocol.messages import FACTS, IHAVE_DIGESTS_MAX, NOBODY, Alive, Graft, IHave, Prune, Want
from validator import Record

# Larger records are only announced: one more round trip, but no duplicates. Measurements of Gossipsub put the
# break-even at 64 to 128 KiB.
PUSHED_RECORD_BYTES_MAX = 64 * 1024

_SHORT = PUSHED_RECORD_BYTES_MAX // 8

# Batches IHAVEs, which leaves the CPU to the pushes. Against 1 ms, the last of 10 nodes on 2 cores has a
# record 1.1 ms sooner, but the last records of a crashed origin arrive 9 ms later
# (docs/contributing/decisions/0005).
ANNOUNCE_DELAY_S = 0.010

# Between rounds of IHAVEs. At 10 ms, with 10 nodes and 5,000 records/s, the rounds cost a receiver as much as
# the records.
ANNOUNCE_PAUSE_S = 0.050

# The initial graft timer under Plumtree. A late graft delays the whole subtree: with `GRAFT_S_START`, the
# last node waited 180 ms after a third of 1,000 nodes had died.
TREE_GRAFT_S = 0.020

# Batches the IHAVEs of member facts.
FACT_ANNOUNCE_DELAY_S = 1.0

RANDOM_NEIGHBOURS = 2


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
        self._planned_version = 0  # of the graph, when the oldest waiting announcement was planned
        self._trees = Plumtree()
        self._origins = OriginWatch()
        self._alive_s: float | None = None  # when to send `Alive`
        self._mesh = 1  # see `Push.mesh`
        self._rng = rng
        self._to_announce: dict[tuple[bytes, bytes], list[bytes]] = {}  # by origin and sender
        self._announce_s: float | None = None
        self._announced_s = -ANNOUNCE_PAUSE_S
        self._facts: list[bytes] = []
        self._facts_s: float | None = None
        self.partial = False  # see `HyParView.partial`
        self.pushed_total = 0
        self.duplicate_total = 0
        self.degraded_total = 0

    @property
    def deadline_s(self) -> float | None:
        """When `check_origins` and `tick` are due."""
        return earliest(self._announce_s, self._facts_s, self._alive_s, self._origins.deadline_s)

    def set_partial(self, *, partial: bool) -> None:
        self.partial = partial
        self._trees.clear()
        self._pull.set_graft_timer(TREE_GRAFT_S if partial else GRAFT_S_START)

    # --- new records ------------------------------------------------------------------------------------

    def posted(self, digests: Sequence[bytes], large: Sequence[bytes], now: Now) -> list[Effect]:
        effects: list[Effect] = []
        if digests and self.partial:
            effects = self._push(self._node_id, self._node_id, digests, now)
        elif digests and self._peers:
            self.pushed_total += len(digests) * len(self._peers)
            effects = [PushRecords(list(self._peers), digests, self._node_id, self._mesh)]
            self._alive_s = now.s + ALIVE_AFTER_S
        if large:
            origin = b"" if self.partial else self._node_id
            effects += [message for peer in self._peers for message in announce(peer, origin, large)]
        return effects

    def publish_fact(self, fact: bytes, now: Now) -> list[Effect]:
        return self._push(self._members.tree(fact), self._node_id, [fact], now)

    def announce_facts(self, facts: Sequence[bytes], now: Now) -> None:
        """Offer facts that did not come along their trees."""
        self._queue_ihave(FACTS, self._node_id, facts, now)

    def received(self, event: RecordsReceived, now: Now, silence_s: float = ORIGIN_SILENCE_S) -> list[Effect]:
        """Pass on a peer's records. `silence_s` is `ORIGIN_SILENCE_S` for that link."""
        effects: list[Effect] = []
        admitted = event.admitted
        if event.origin:
            self._pull.pushed(event.peer, event.origin, now.s)
        expected = self._pull.arrived(admitted.stored, now.s)
        if event.origin == event.peer and not (event.mesh or self.partial):
            # A short-lived record delays `Alive`, like any other.
            self._origins.pushed(event.peer, (), now.s + silence_s)
        if event.mesh == self._mesh and not self.partial:  # the origin sends them to all our peers, too
            self._origins.pushed(event.peer, admitted.stored, now.s + silence_s)
        # Records that were copied page by page are old. A node that lacks them copies them itself.
        elif admitted.stored and not event.of_page:
            effects += self._forward(event, expected, now)
        # But a short copy, such as from a laptop that was away, should not wait for their next ping.
        elif admitted.stored and not event.more and self._topology.children(event.peer):
            self._queue_ihave(b"", event.peer, admitted.stored, now)
        if len(admitted.stored) > len(self._members.among(admitted.stored)):
            self._pull.resume()
        if admitted.known or admitted.ignored:
            self._pull.arrived(admitted.known, now.s)
            self._pull.forget(admitted.ignored)
        if admitted.known and not event.of_page:
            effects += self._received_twice(event, now)
        if admitted.full:
            self._pull.pause(now.s)
        return effects

    def _forward(self, event: RecordsReceived, expected: dict[bytes, bytes], now: Now) -> list[Effect]:
        """Forward newly stored records: push now, or announce later."""
        effects: list[Effect] = []
        stored, large = event.admitted.stored, event.admitted.large
        if event.origin and not (expected or large or self._members.among(stored)):
            return self._pass_on(event.origin, event.peer, stored, now)
        # `expected` has the records that were announced before they came, each with its origin.
        by_origin: dict[bytes, list[bytes]] = {}
        pulled_facts: list[bytes] = []
        # If a peer sends a record that names no origin and that nobody announced, other peers may not know
        # it. So we announce it as if it were ours.
        unannounced = b"" if self.partial else self._node_id
        for digest in stored:
            tree = self._members.tree(digest)
            origin = expected.get(digest, unannounced)
            if tree and not event.origin:
                pulled_facts.append(tree)
            if digest in large and (self.partial or not origin):
                self._queue_ihave(b"", event.peer, [digest], now)
            elif digest in large:
                effects += [
                    e for p in self._children(origin, event.peer) for e in announce(p, origin, [digest])
                ]
                self._queue_ihave(origin, event.peer, [digest], now)
            else:
                by_origin.setdefault(tree or event.origin or origin, []).append(digest)
        for origin, digests in by_origin.items():
            effects += self._pass_on(origin, event.peer, digests, now)
        if not event.origin and self._announce_s is not None:
            # We had to ask for these records, so other nodes may lack them too: announce without a pause.
            self._announce_s = min(self._announce_s, now.s + ANNOUNCE_DELAY_S)
        if pulled_facts and self.partial:
            effects.append(Send(event.peer, Graft(b"".join(pulled_facts))))
        return effects

    def _pass_on(self, origin: bytes, sender: bytes, digests: Sequence[bytes], now: Now) -> list[Effect]:
        if self.partial and origin:
            effects = self._push(origin, sender, digests, now)
            self._trees.received_first(origin, sender)
            return effects
        if self.partial or origin or self._topology.children(sender):
            self._queue_ihave(origin, sender, digests, now)
        if children := self._children(origin, sender):
            self.pushed_total += len(digests) * len(children)
            return [PushRecords(children, digests, origin)]
        return []

    def _children(self, origin: bytes, sender: bytes) -> list[bytes]:
        return [] if self.partial else [p for p in self._topology.children(origin) if p != sender]

    def _push(self, origin: bytes, sender: bytes, digests: Sequence[bytes], now: Now) -> list[Effect]:
        is_fact = self._members.has(digests[0])
        if self.partial and is_fact:
            self._trees.plant(origin, sender, self._peers)
        eager, lazy = self._split(origin, sender)
        if lazy or is_fact:
            self._queue_ihave(origin, sender, digests, now)
        if not eager:
            return []
        self.pushed_total += len(digests) * len(eager)
        return [PushRecords(eager, digests, origin)]

    def _split(self, origin: bytes, sender: bytes) -> tuple[list[bytes], list[bytes]]:
        """Return the eager and the lazy peers."""
        others = [p for p in self._peers if p not in (origin, sender)]
        return self._trees.split(origin, others)  # a full mesh has no trees: push to all

    def _received_twice(self, event: RecordsReceived, now: Now) -> list[Effect]:
        """Answer a duplicate push with PRUNE. Any other duplicate lengthens the graft timer."""
        self.duplicate_total += len(event.admitted.known)
        if not (self.partial and event.origin):
            self._pull.received_twice()
        elif self._trees.received_again(event.origin, event.peer, now.s):
            return [Send(event.peer, Prune(event.origin))]
        return []

    # --- messages from peers ----------------------------------------------------------------------------

    def ihave(self, peer: bytes, message: IHave, now: Now) -> None:
        digests, origin = split_digests(message.digests), message.origin
        if self._pull.paused(now.s) and origin != FACTS:
            return
        missing = [d for d in digests if not (self._holdings.has(d) or self._members.has(d))]
        pusher = (self._trees if self.partial else self._topology).parent(origin) or b""
        # Usually a push is on its way, so wait for it. None will come if the expected pusher itself
        # announces, if the origin is unknown, or if no path leads to it in the mesh tier. Member facts are
        # always pulled at once, even with a full store, which does not hold them.
        at_once = origin in (b"", FACTS) or peer == pusher or not (self.partial or pusher)
        if self.partial and not at_once:
            self._trees.announced(origin, peer)
            self._pull.pushed_before_announced(len(digests) - len(missing))
        if missing:
            self._pull.announced(peer, origin, missing, now.s, at_once=at_once, pusher=pusher)

    def alive(self, peer: bytes) -> None:
        self._origins.stop_waiting(peer)

    def want(self, peer: bytes, message: Want) -> list[Effect]:
        return [SendRecords(peer, split_digests(message.digests))]

    def prune(self, peer: bytes, message: Prune, now: Now) -> None:
        """Plumtree PRUNE: make the peer lazy for this origin."""
        if self.partial:
            self._trees.pruned(message.origin, peer, now.s)

    def graft(self, peer: bytes, message: Graft) -> list[Effect]:
        """Plumtree GRAFT: make the peer eager for these origins."""
        effects: list[Effect] = []
        grafted = {o for o in split_node_ids(message.origins) if self._trees.grafted(o, peer)}
        # The peer gets no more announcements of these records, so send the waiting ones now.
        for (origin, sender), digests in self._to_announce.items():
            if origin in grafted and sender != peer:
                effects += announce(peer, origin, digests)
        return effects

    def outbox_full(self, event: OutboxFull) -> list[Effect]:
        """Degrade the push to an IHAVE for a slow peer."""
        self.degraded_total += len(event.digests)
        return announce(event.peer, event.origin, event.digests)

    def link_up(self, peer: bytes) -> None:
        self._trees.link_up(peer)
        self._sum_mesh()

    def link_down(self, peer: bytes, now: Now) -> None:
        self._pull.link_down(peer, now.s)
        self._trees.link_down(peer)
        self._sum_mesh()
        self._rescue(peer, now)
        # Other nodes may lack the same records, so send our waiting announcements now.
        if self._announce_s is not None:
            self._announce_s = now.s

    def _sum_mesh(self) -> None:
        self._mesh = crc32(b"".join(sorted((self._node_id, *self._peers)))) or 1

    def _rescue(self, origin: bytes, now: Now) -> None:
        """Announce the last records of an origin that seems dead, since others may lack them."""
        self._queue_ihave(
            NOBODY, origin, [d for d in self._origins.pop(origin) if self._holdings.has(d)], now
        )

    # --- time -------------------------------------------------------------------------------------------

    def check_origins(self, now: Now) -> list[Effect]:
        """Rescue the records of silent origins, and send our own `Alive` when it is due."""
        for origin in self._origins.silent(now.s):
            self._rescue(origin, now)
        if self._alive_s is None or now.s < self._alive_s:
            return []
        self._alive_s = None
        return [Send(peer, Alive()) for peer in self._peers]

    def tick(self, now: Now) -> list[Effect]:
        effects: list[Effect] = []
        if self.partial:
            effects += [Send(p, Graft(b"".join(ids))) for p, ids in self._trees.replace_parents().items()]
        if self._announce_s is not None and now.s >= self._announce_s:
            self._announce_s, self._announced_s = None, now.s
            for (origin, sender), digests in self._to_announce.items():
                for peer in self._ihave_targets(origin, sender):
                    effects += announce(peer, origin, digests)
            self._to_announce = {}
        if self._facts_s is not None and now.s >= self._facts_s:
            self._facts_s = None
            facts = [d for d in self._facts if self._members.has(d)]
            for peer in self._neighbours(set()) if facts else ():
                effects += announce(peer, FACTS, facts)
            self._facts = []
        for request in self._pull.tick(now.s):
            effects.append(Send(request.peer, Want(b"".join(request.digests))))
            if self.partial and request.origins:
                for origin in request.origins:
                    self._trees.grafted(origin, request.peer)
                effects.append(Send(request.peer, Graft(b"".join(request.origins))))
        return effects

    def _queue_ihave(self, origin: bytes, sender: bytes, digests: Sequence[bytes], now: Now) -> None:
        """Queue an IHAVE for `tick`."""
        records = digests
        if facts := self._members.among(digests):
            records = [d for d in digests if not self._members.has(d)]
            self._facts += facts
            self._facts_s = self._facts_s or now.s + FACT_ANNOUNCE_DELAY_S
        if records:
            if not self._to_announce:
                self._planned_version = self._topology.version
            self._to_announce.setdefault((origin, sender), []).extend(records)
            due_s = max(now.s + ANNOUNCE_DELAY_S, self._announced_s + ANNOUNCE_PAUSE_S)
            self._announce_s = self._announce_s or due_s

    def _ihave_targets(self, origin: bytes, sender: bytes) -> list[bytes]:
        """Return the peers that get the IHAVE."""
        if not self.partial:
            children = self._children(origin, sender)
            pushed = children if self._planned_version == self._topology.version else []
            # Peers that depend on this node cannot hear of the record from its other neighbours.
            behind = dict.fromkeys((*children, *self._topology.children(sender)))
            dependent = [p for p in behind if p != origin and p not in pushed]
            return dependent + (self._neighbours({origin, sender, *pushed, *dependent}) if origin else [])
        return self._split(origin, sender)[1] if origin else [p for p in self._peers if p != sender]

    def _neighbours(self, excluded: set[bytes]) -> list[bytes]:
        """Return the two neighbours on the ring of node ids, and two random peers."""
        # Random peers alone miss 3 to 6 % of the nodes in simulations. Along the ring of node ids, an
        # announcement reaches every node that is alive.
        others = sorted(p for p in self._peers if p not in excluded)
        if len(others) <= 2 + RANDOM_NEIGHBOURS:
            return others
        after = next((i for i, p in enumerate(others) if p > self._node_id), 0)
        ring = [others[after], others[after - 1]]
        rest = [p for p in others if p not in ring]
        return ring + self._rng.sample(rest, RANDOM_NEIGHBOURS)


def announce(peer: bytes, origin: bytes, digests: Sequence[bytes]) -> list[Effect]:
    parts = (digests[i : i + IHAVE_DIGESTS_MAX] for i in range(0, len(digests), IHAVE_DIGESTS_MAX))
    return [Send(peer, IHave(origin, b"".join(part))) for part in parts]
