"""Remember the nodes that have left the graph, so that users can tell a stopped node from a lost one.

A node has a new id after each start. A departed node counts as restarted, and is dropped, when a newer one
has its name, its address or its seat (`Profile.seat`). The seat stands for the machine and the `--http`
address, so a node with port 0 has none.
"""

from collections import deque
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from cluster.address import is_loopback
from cluster.membership.candidates import MEMBER_FORGET_S
from cluster.membership.link_state import profile_of
from cluster.membership.peers import Peer
from cluster.membership.topology import ENTRIES_MAX, Topology
from cluster.protocol.codec import split_node_ids
from cluster.protocol.engine_io import LINK_REPLACED
from cluster.protocol.messages import FORGET_ON_STOP_FEATURE, LOOPBACK_FEATURE, Profile

# A node that is cut off loses the whole graph at once, and would no longer dial a peer that it dropped here.
DEPARTED_MAX = ENTRIES_MAX

# A machine that lost power can be back before its old link has timed out.
OVERLAP_S = 15.0

DROPS_S = 600.0
# Ends of links are counted over `DROPS_S`, and at most so many.
DROPS_MAX = 1024


def is_called(key: str, id: str, name: str, address: str) -> bool:
    """Whether `key` is a node's name, its address, or at least 8 digits of its id."""
    return bool(key) and (key in (name, address) or (len(key) >= 8 and id.startswith(key)))


@dataclass(slots=True)
class KnownNode:
    profile: Profile
    arrived_s: float
    address: str = ""  # only if it was a peer
    via: str = ""  # the name of the node before it on its last path; empty for a peer
    left_s: float = 0.0
    stopped: bool = False
    reason: str = ""  # why its last link ended
    behind: bytes = b""  # if it has left and was never a peer: the relay on its path that left with it
    is_lone: bool = False  # with `behind`: whether it was linked only with former peers of this node
    forget_on_stop: bool = False  # known only if it was a peer

    @property
    def marks(self) -> set[str]:
        return {self.profile.name, self.profile.seat.hex(), self.address} - {""}


class Roster:
    def __init__(self, topology: Topology, peers: Mapping[bytes, Peer]) -> None:
        self._topology = topology
        self._peers = peers
        self._drops: deque[tuple[float, bytes]] = deque(maxlen=DROPS_MAX)
        self.callers_awaited = False  # from the last run; until the first link, or for `MEMBER_FORGET_S`
        self._start_s: float | None = None
        self._parents: Mapping[bytes, bytes] = {}  # `Topology.reached` at the last update
        self.present: dict[bytes, KnownNode] = {}
        self.departed: dict[bytes, KnownNode] = {}  # the earliest departure first

    @property
    def lost(self) -> list[str]:
        """The names of the nodes that left without a goodbye."""
        return sorted(n.profile.name or i.hex()[:8] for i, n in self.departed.items() if not n.stopped)

    @property
    def has_callers(self) -> bool:
        """Whether this node has or awaits peers that it cannot dial. No saved address recalls those."""
        nodes = (n for n in (*self.present.values(), *self.departed.values()) if n.address and not n.stopped)
        hidden = (LOOPBACK_FEATURE in n.profile.features and not is_loopback(n.address) for n in nodes)
        return self.callers_awaited or any(hidden)

    def drops(self, node: bytes, now_s: float) -> int:
        """Return how often the link to `node` has ended lately."""
        return sum(peer == node and now_s - at_s < DROPS_S for at_s, peer in self._drops)

    def link_down(self, peer: bytes, reason: str, now_s: float, *, stopped: bool) -> None:
        if reason != LINK_REPLACED:
            self._drops.append((now_s, peer))
        if known := self.present.get(peer):
            known.reason, known.stopped = reason, stopped

    def expire(self, now_s: float) -> None:
        self._start_s = now_s if self._start_s is None else self._start_s
        self.callers_awaited &= not self._peers and now_s - self._start_s < MEMBER_FORGET_S
        while self.departed and now_s - next(iter(self.departed.values())).left_s > MEMBER_FORGET_S:
            del self.departed[next(iter(self.departed))]

    def update(self, now_s: float) -> Collection[bytes]:
        """Follow the graph. Return the nodes that are no longer worth dialling."""
        topology = self._topology
        reached = topology.reached
        left = {i: known for i, known in self.present.items() if i not in reached}
        for node, known in left.items():
            self.departed[node] = self.present.pop(node)
            known.left_s = now_s
            known.behind = b"" if known.address else self._lost_relay(node, left)
            known.is_lone = bool(known.behind) and all(map(self._was_peer, topology.neighbours(node)))
        self._parents = reached
        for node, parent in reached.items():
            self._meet(node, parent, now_s)
        return self._drop_departed(now_s) if self.departed else ()

    def forget(self, key: str) -> list[bytes]:
        """Drop the departed nodes with this name, address or beginning of an id, and return their ids."""
        found = [i for i, n in self.departed.items() if is_called(key, i.hex(), n.profile.name, n.address)]
        for node in found:
            del self.departed[node]
        return found

    def clear(self) -> None:
        self.present, self.departed = {}, {}

    def _was_peer(self, node: bytes) -> bool:
        known = self.present.get(node) or self.departed.get(node)
        return known is not None and bool(known.address)

    def _lost_relay(self, node: bytes, left: Mapping[bytes, KnownNode]) -> bytes:
        """Return the relay of `node`, among the nodes just before it on its path that have `left` too.

        That is the last former peer among them, or else the first of them.
        """
        relay = b""
        while self._parents[node] in left:
            node = relay = self._parents[node]
            if left[relay].address:
                break
        return relay

    def _meet(self, node: bytes, parent: bytes, now_s: float) -> None:
        peer = self._peers.get(node)
        profile = self._topology.profile(node) or (profile_of(peer.hello) if peer else Profile(node))
        known = self.present.get(node) or self.departed.pop(node, None) or KnownNode(profile, now_s)
        self.present[node] = known
        known.behind = b""
        known.profile = profile if profile.name else known.profile
        known.via = "" if peer else self.present[parent].profile.name  # parents come first in `reached`
        if peer:
            known.address, known.reason = peer.address, ""
            known.forget_on_stop = FORGET_ON_STOP_FEATURE in peer.hello.features

    def _drop_departed(self, now_s: float) -> list[bytes]:
        entries = [self._topology.entries[i] for i in self._topology.connected]
        stopped = {node for entry in entries for node in split_node_ids(entry.stopped)}
        forgotten = {node for entry in entries for node in split_node_ids(entry.forgotten)}
        dropped = list(self.departed)[:-DEPARTED_MAX]
        by_arrival = sorted(self.present.values(), key=lambda known: known.arrived_s)
        arrivals_s = {mark: known.arrived_s for known in by_arrival for mark in known.marks}
        for node, known in self.departed.items():
            known.stopped |= node in stopped
            if (
                node in forgotten
                or (known.stopped and known.forget_on_stop)
                or _has_restarted(known, arrivals_s)
            ):
                dropped.append(node)
        for node in dropped:
            self.departed.pop(node, None)
        return dropped


def _has_restarted(old: KnownNode, arrivals_s: Mapping[str, float]) -> bool:
    """Whether a newer node has a mark of `old`. `arrivals_s` has the latest arrival with each mark."""
    after_s = max(old.arrived_s, old.left_s - OVERLAP_S)
    return any(mark in arrivals_s and arrivals_s[mark] > after_s for mark in old.marks)
