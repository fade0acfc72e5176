"""Broadcast over partial views, with Plumtree. `tier.py` describes the methods.

Eager peers get the record, and lazy peers an IHAVE. A duplicate push is answered with PRUNE, and a request
goes with a GRAFT. `plumtree.py` keeps the two sets of peers for each origin.
"""

from collections.abc import Collection, Sequence

from cluster.broadcast.announcements import Announcements
from cluster.broadcast.plumtree import Plumtree
from cluster.broadcast.pull import Pull, PullRequest
from cluster.membership.member_list import MemberList
from cluster.protocol.codec import split_node_ids
from cluster.protocol.engine_io import Effect, Now, PushRecords, RecordsReceived, Send
from cluster.protocol.messages import NO_ORIGIN, Graft, Prune

# The initial graft timer. A late graft delays the whole subtree: with `GRAFT_S_START`, the last node waited
# 180 ms after a third of 1,000 nodes had died.
TREE_GRAFT_S = 0.020


class TreeTier:
    def __init__(
        self, peers: Collection[bytes], members: MemberList, pull: Pull, announcements: Announcements
    ) -> None:
        self._node_id = members.node_id
        self._peers = peers  # a live view
        self._members = members
        self._pull = pull
        self._announcements = announcements
        self.announced_origin = NO_ORIGIN
        self.trees = Plumtree()
        self.pushed_total = 0

    # --- eager push -------------------------------------------------------------------------------------

    def posted(self, digests: Sequence[bytes], now: Now) -> list[Effect]:
        return self._push(self._node_id, self._node_id, digests, now)

    def publish_fact(self, tree: bytes, fact: bytes, now: Now) -> list[Effect]:
        return self._push(tree, self._node_id, [fact], now)

    def pass_on(self, origin: bytes, sender: bytes, digests: Sequence[bytes], now: Now) -> list[Effect]:
        if not origin:
            self._announcements.queue(NO_ORIGIN, sender, digests, now)
            return []
        effects = self._push(origin, sender, digests, now)
        self.trees.received_first(origin, sender)
        return effects

    def _push(self, origin: bytes, sender: bytes, digests: Sequence[bytes], now: Now) -> list[Effect]:
        is_fact = self._members.has(digests[0])
        if is_fact:
            self.trees.plant(origin, sender, self._peers)
        eager, lazy = self._split(origin, sender)
        if lazy or is_fact:
            self._announcements.queue(origin, sender, digests, now)
        self.pushed_total += len(digests) * len(eager)
        return [PushRecords(eager, digests, origin)] if eager else []

    def _split(self, origin: bytes, sender: bytes) -> tuple[list[bytes], list[bytes]]:
        """Return the eager and the lazy peers."""
        return self.trees.split(origin, [p for p in self._peers if p not in (origin, sender)])

    # --- lazy push --------------------------------------------------------------------------------------

    def pass_on_large(self, origin: bytes, sender: bytes, digest: bytes, now: Now) -> list[Effect]:
        return self.pass_on(NO_ORIGIN, sender, [digest], now)

    def ihave_targets(self, origin: bytes, sender: bytes) -> list[bytes]:
        if not origin:
            return [p for p in self._peers if p != sender]
        _, lazy = self._split(origin, sender)
        return lazy

    def announced(self, peer: bytes, origin: bytes, missing: Sequence[bytes], held: int, now: Now) -> None:
        pusher = self.trees.parent(origin) or b""
        at_once = peer == pusher  # A parent announces only what it will not push.
        if not at_once:
            self.trees.announced(origin, peer)
            self._pull.pushed_before_announced(held)
        if missing:
            self._pull.announced(peer, origin, missing, now.s, at_once=at_once, pusher=pusher)

    # --- PRUNE and GRAFT --------------------------------------------------------------------------------

    def received_twice(self, event: RecordsReceived, now: Now) -> list[Effect]:
        """Answer a duplicate push with PRUNE. Any other duplicate lengthens the graft timer."""
        if not event.origin:
            self._pull.received_twice()
        elif self.trees.received_again(event.origin, event.peer, now.s):
            return [Send(event.peer, Prune(event.origin))]
        return []

    def grafted(self, peer: bytes, message: Graft) -> list[Effect]:
        """Make the peer eager for these origins."""
        origins = {o for o in split_node_ids(message.origins) if self.trees.grafted(o, peer)}
        # The peer gets no more announcements of these records, so send the waiting ones now.
        return self._announcements.send_early(peer, origins)

    def graft_announcer(self, request: PullRequest) -> list[Effect]:
        """Make a peer eager for the origins whose records we have to request from it."""
        for origin in request.origins:
            self.trees.grafted(origin, request.peer)
        return [Send(request.peer, Graft(b"".join(request.origins)))] if request.origins else []

    def graft_new_parents(self) -> list[Effect]:
        """Repair the trees whose parent has gone."""
        return [Send(peer, Graft(b"".join(ids))) for peer, ids in self.trees.replace_parents().items()]
