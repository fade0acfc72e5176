"""What the duties of a stop share (see `hand_over.py`). No I/O and no clock."""

from collections.abc import Collection, Mapping
from enum import Enum, auto
from math import inf
from typing import Final, Protocol

from cluster.membership.peers import Peer
from cluster.protocol.engine_io import Now

STALL_S: Final = 2.0
# A tunnel or proxy acknowledges bytes long before a slow link has carried them, and questions wait behind
# them. Pings show such a queue within this time. Docker kills after 10 s.
SLOW_STALL_S: Final = 8.0
# Besides a round trip, the time in which a peer's `Leaving` is sent and read.
LEAVING_S: Final = 0.01


class State(Enum):
    MOVING = auto()
    STALLED = auto()  # It may move again, while the stop waits for another duty.
    DONE = auto()


class Duty(Protocol):
    """Something that a stop without a disk would lose."""

    def step(self, now: Now) -> State:
        """Do what can be done now. It is called every few milliseconds, until it returns `DONE`."""
        ...

    def log_wait(self) -> None: ...

    def log_end(self, *, has_waited: bool) -> None: ...

    def log_loss(self, reason: str) -> None:
        """Say what may be lost. Without a `reason`, the duty has stalled."""
        ...


class Takers:
    """The peers on which a stop may rely. Call `update` before each step.

    A peer that is stopping too does not count, or two nodes would each rely on the other's copy.

    Attributes:
        stopping: the linked peers that have begun to stop.
        with_room: the other linked peers, unless their stores are full.
        staying: all peers that have been linked during the stop, and have not stopped. One whose link breaks
            stays here, so that the wait ends as a loss.
        awaited: those of `staying` whose stores have had room during the stop.
        doubted: those of `staying` that may have begun to stop at the same moment, so that their `Leaving` is
            still on its way. Their answers count, which follow it, but not yet what they have said before.
    """

    def __init__(self, linked: Mapping[bytes, Peer], full: Collection[bytes]) -> None:
        self._linked = linked  # Both are live views.
        self._full = full
        self.stopping: set[bytes] = set()
        self.with_room: dict[bytes, Peer] = {}
        self.staying: dict[bytes, Peer] = {}
        self.awaited: set[bytes] = set()
        self.doubted: set[bytes] = set()
        self._began_s = inf

    def update(self, now: Now) -> None:
        linked = self._linked
        self.stopping = {id for id, peer in linked.items() if peer.is_stopping}
        self.staying = {id: peer for id, peer in {**self.staying, **linked}.items() if not peer.is_stopping}
        self.with_room = {id: linked[id] for id in linked if id in self.staying and id not in self._full}
        self.awaited = (self.awaited | self.with_room.keys()) & self.staying.keys()
        self._began_s = min(self._began_s, now.s)
        # If the only peer stops too, nobody else would take anything.
        rivals = self.staying.items() if len(self.staying) > 1 else ()
        self.doubted = {id for id, peer in rivals if now.s < self._began_s + peer.last_rtt_s + LEAVING_S}

    def said_goodbye(self, peer: bytes) -> None:
        self.staying.pop(peer, None)

    def stall_s(self) -> float:
        """Return for how long the stop waits without progress."""
        peers = self.with_room.values()
        return max((p.timeout_s(SLOW_STALL_S if p.is_slow else STALL_S) for p in peers), default=STALL_S)
