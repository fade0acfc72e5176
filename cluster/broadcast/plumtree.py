"""The eager and lazy peer sets of Plumtree (Leitão, Pereira and Rodrigues, "Epidemic Broadcast Trees", 2007).

Eager peers get the record, lazy peers an IHAVE. A duplicate prunes the link that it came by, so the eager
links converge on a spanning tree; GRAFT repairs it. A peer is eager unless a tree lists it as lazy. The
messages are sent by `tree_tier.py`, and the graft timer is in `pull.py`.

Each origin has its own tree, as in helium/plumtree. With one shared tree, as in iroh-gossip, records took 2.8
times as long in a simulation of 1,000 nodes.
"""

from collections import OrderedDict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

# About 1 kB each; enough for the records and member facts of 2,000 origins. The least recently used tree is
# evicted, and the next record of its origin is flooded.
TREES_MAX = 4_096

# Before PRUNE is repeated: pushes may have been in flight when the first one arrived.
PRUNE_AGAIN_S = 0.2


@dataclass(slots=True)
class _Tree:
    lazy: dict[bytes, float] = field(default_factory=dict[bytes, float])  # peer: since when
    parent: bytes | None = None  # the peer that pushes the records to us
    announcer: bytes | None = None  # another peer that announced such a record and can replace the parent


class Plumtree:
    def __init__(self) -> None:
        self._trees: OrderedDict[bytes, _Tree] = OrderedDict()  # by origin; the least recently used is first
        self._orphans: dict[bytes, None] = {}  # origins whose tree has just lost its parent (an ordered set)

    def split(self, origin: bytes, peers: Sequence[bytes]) -> tuple[list[bytes], list[bytes]]:
        """Return the eager and the lazy peers."""
        tree = self._trees.get(origin)
        lazy = tree.lazy if tree else ()
        return [p for p in peers if p not in lazy], [p for p in peers if p in lazy]

    def plant(self, origin: bytes, sender: bytes, peers: Iterable[bytes]) -> None:
        """Start a missing tree with only `sender` eager. The others can graft."""
        if origin not in self._trees:
            self._tree(origin).lazy = {peer: 0.0 for peer in peers if peer != sender}

    def parent(self, origin: bytes) -> bytes | None:
        tree = self._trees.get(origin)
        return None if tree is None else tree.parent

    def received_first(self, origin: bytes, peer: bytes) -> None:
        tree = self._tree(origin)
        tree.parent = peer
        tree.lazy.pop(peer, None)

    def received_again(self, origin: bytes, peer: bytes, now_s: float) -> bool:
        """Note a duplicate. Return whether to send PRUNE."""
        tree = self._tree(origin)
        lazy_s = tree.lazy.get(peer)
        if peer == tree.parent or (lazy_s is not None and now_s < lazy_s + PRUNE_AGAIN_S):
            return False
        tree.lazy[peer] = now_s
        if tree.announcer is None:
            tree.announcer = peer
        return True

    def announced(self, origin: bytes, peer: bytes) -> None:
        tree = self._trees.get(origin)
        if tree is not None and peer != tree.parent:
            tree.announcer = peer

    def pruned(self, origin: bytes, peer: bytes, now_s: float) -> None:
        self._tree(origin).lazy[peer] = now_s

    def grafted(self, origin: bytes, peer: bytes) -> bool:
        """Make the peer eager. Return whether it was lazy."""
        tree = self._trees.get(origin)  # without a tree all peers are eager
        return tree is not None and tree.lazy.pop(peer, None) is not None

    def link_up(self, peer: bytes) -> None:
        for tree in self._trees.values():
            # A tree with a parent is complete, so an eager link would probably bring duplicates.
            if tree.parent is not None and peer != tree.parent:
                tree.lazy[peer] = 0.0

    def link_down(self, peer: bytes) -> None:
        """Remove a peer from all trees. The caller must then call `replace_parents`."""
        for origin, tree in self._trees.items():
            tree.lazy.pop(peer, None)
            if tree.announcer == peer:
                tree.announcer = None
            if tree.parent == peer:
                tree.parent = None
                self._orphans[origin] = None

    def replace_parents(self) -> dict[bytes, list[bytes]]:
        """Give orphaned trees a new parent. Return the origins to graft, by peer."""
        grafts: dict[bytes, list[bytes]] = {}
        for origin in self._orphans:
            tree = self._trees.get(origin)
            if tree is not None and tree.parent is None:
                # A peer that has announced such a record does not get these records through us.
                tree.parent = tree.announcer or next(iter(tree.lazy), None)
                tree.announcer = None
                if tree.parent is not None:
                    tree.lazy.pop(tree.parent, None)
                    grafts.setdefault(tree.parent, []).append(origin)
        self._orphans.clear()
        return grafts

    def clear(self) -> None:
        self._trees.clear()
        self._orphans.clear()

    def _tree(self, origin: bytes) -> _Tree:
        tree = self._trees.get(origin)
        if tree is None:
            tree = self._trees[origin] = _Tree()
            if len(self._trees) > TREES_MAX:
                self._trees.popitem(last=False)
        else:
            self._trees.move_to_end(origin)
        return tree
