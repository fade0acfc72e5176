"""Broadcast in a mesh, where each node knows all links. `tier.py` describes the methods.

The origin pushes to all its peers. If it is not linked with every node, receivers forward along its
shortest-path tree (`topology.py`). Then, or if the origin seems to have crashed (`origin_watch.py`), each
receiver also sends IHAVE to a few neighbours, which repairs what a stale table misses.
"""

from collections.abc import Collection, Sequence
from zlib import crc32

from cluster.broadcast.announcements import Announcements, announce
from cluster.broadcast.origin_watch import ALIVE_AFTER_S, OriginWatch
from cluster.broadcast.pull import Pull
from cluster.membership.topology import Topology
from cluster.protocol.engine_io import Effect, Now, PushRecords, RecordsReceived, Send
from cluster.protocol.items import Holdings
from cluster.protocol.messages import NOBODY, Alive


class MeshTier:
    def __init__(
        self,
        peers: Collection[bytes],
        holdings: Holdings,
        topology: Topology,
        pull: Pull,
        announcements: Announcements,
    ) -> None:
        self._node_id = topology.node_id
        self._peers = peers  # a live view
        self._holdings = holdings
        self._topology = topology
        self._pull = pull
        self._announcements = announcements
        self._checksum = 1  # see `Push.mesh`
        self.announced_origin = self._node_id
        self.origins = OriginWatch()
        self.alive_due_s: float | None = None  # when to send `Alive`
        self.pushed_total = 0

    # --- pushes -----------------------------------------------------------------------------------------

    def posted(self, digests: Sequence[bytes], now: Now) -> list[Effect]:
        if self._peers:
            self.alive_due_s = now.s + ALIVE_AFTER_S
        return self._push(list(self._peers), digests, self._node_id, self._checksum)

    def publish_fact(self, tree: bytes, fact: bytes, now: Now) -> list[Effect]:
        self._announcements.queue(tree, self._node_id, [fact], now)
        return self._push(list(self._peers), [fact], tree)

    def received(self, event: RecordsReceived, silent_s: float) -> bool:
        """Expect more from the origin until `silent_s`. Return whether it has pushed to all our peers too."""
        if event.mesh == self._checksum:
            self.origins.pushed(event.peer, event.admitted.stored, silent_s)
            return True
        if event.origin == event.peer and not event.mesh:
            # A short-lived record delays `Alive`, like any other.
            self.origins.pushed(event.peer, (), silent_s)
        return False

    def pass_on(self, origin: bytes, sender: bytes, digests: Sequence[bytes], now: Now) -> list[Effect]:
        if origin or self._topology.children(sender):
            self._announcements.queue(origin, sender, digests, now)
        return self._push(self._children(origin, sender), digests, origin)

    def pass_on_large(self, origin: bytes, sender: bytes, digest: bytes, now: Now) -> list[Effect]:
        self._announcements.queue(origin, sender, [digest], now)
        return [e for child in self._children(origin, sender) for e in announce(child, origin, [digest])]

    def received_twice(self, event: RecordsReceived, now: Now) -> list[Effect]:
        self._pull.received_twice()
        return []

    def _push(
        self, peers: list[bytes], digests: Sequence[bytes], origin: bytes, mesh: int = 0
    ) -> list[Effect]:
        self.pushed_total += len(digests) * len(peers)
        return [PushRecords(peers, digests, origin, mesh)] if peers else []

    def _children(self, origin: bytes, sender: bytes) -> list[bytes]:
        return [p for p in self._topology.children(origin) if p != sender]

    # --- announcements ----------------------------------------------------------------------------------

    def announced(self, peer: bytes, origin: bytes, missing: Sequence[bytes], held: int, now: Now) -> None:
        pusher = self._topology.parent(origin) or b""
        # No push will come if the expected pusher itself announces, or if no path leads to the origin.
        at_once = peer == pusher or not pusher
        if missing:
            self._pull.announced(peer, origin, missing, now.s, at_once=at_once, pusher=pusher)

    def ihave_targets(self, origin: bytes, sender: bytes) -> list[bytes]:
        children = self._children(origin, sender)
        pushed = [] if self._announcements.graph_has_changed else children
        # Peers that depend on this node cannot hear of the record from its other neighbours.
        behind = dict.fromkeys((*children, *self._topology.children(sender)))
        dependent = [p for p in behind if p != origin and p not in pushed]
        if not origin:
            return dependent
        return dependent + self._announcements.neighbours({origin, sender, *pushed, *dependent})

    # --- links and silent origins -----------------------------------------------------------------------

    def links_changed(self) -> None:
        self._checksum = crc32(b"".join(sorted((self._node_id, *self._peers)))) or 1

    def rescue(self, origin: bytes, now: Now) -> None:
        """Announce the last records of an origin that seems dead, since others may lack them."""
        held = [d for d in self.origins.pop(origin) if self._holdings.has(d)]
        self._announcements.queue(NOBODY, origin, held, now)

    def check_origins(self, now: Now) -> list[Effect]:
        """Rescue the records of silent origins, and send our own `Alive` when it is due."""
        for origin in self.origins.silent(now.s):
            self.rescue(origin, now)
        if self.alive_due_s is None or now.s < self.alive_due_s:
            return []
        self.alive_due_s = None
        return [Send(peer, Alive()) for peer in self._peers]
