"""Track which peers a starting node has not caught up with.

A node has caught up with a peer when a session over the whole TTL ran to its end and every record that it
found has arrived. Counts prove nothing, since either side may hold records that the other lacks. A session
that ends in another way is repeated. No peer can hold a node back for ever, but one that is given up is
reported, so that "ready" is never silently false.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from cluster.protocol.engine_io import LinkUp, RecordsReceived
from cluster.sync.session import FRUITLESS_S_MAX

FRUITLESS = "it did not send its records in time"


@dataclass(slots=True)
class _Source:
    name: str
    address: str
    compared: bool = False
    awaited: set[bytes] = field(default_factory=set)  # bounded by the pull table
    gone: set[bytes] = field(default_factory=set)  # listed by the peer, then not delivered
    progress_s: float | None = None  # None until the first session
    lost_s: float | None = None

    def stalled(self, now_s: float) -> bool:
        return self.progress_s is not None and now_s - self.progress_s >= FRUITLESS_S_MAX


class CatchUp:
    """The peers that a starting node still has to catch up with. False if there are none."""

    def __init__(self) -> None:
        self._sources: dict[bytes, _Source] = {}
        self._finished_one = False
        self.unfinished: dict[str, str] = {}  # peers that were given up, by name: the reason

    def __bool__(self) -> bool:
        return bool(self._sources)

    def __contains__(self, peer: bytes) -> bool:
        return peer in self._sources

    @property
    def lost_s(self) -> float | None:
        """When the earliest link ended that is still awaited."""
        return min((s.lost_s for s in self._sources.values() if s.lost_s is not None), default=None)

    def link_up(self, event: LinkUp) -> None:
        source = self._sources.setdefault(event.hello.node_id, _Source(event.hello.name, event.address))
        source.lost_s, source.compared = None, False
        self.unfinished.pop(source.name, None)

    def link_down(self, peer: bytes, now_s: float) -> None:
        if source := self._sources.get(peer):
            source.lost_s = now_s
            if source.stalled(now_s):  # or a link that breaks again and again would be awaited for ever
                self.give_up(peer, FRUITLESS)

    def started(self, peer: bytes, now_s: float) -> None:
        if source := self._sources.get(peer):
            source.compared, source.awaited = False, set()
            source.progress_s = now_s if source.progress_s is None else source.progress_s

    def found(self, peer: bytes, digests: Iterable[bytes], *, last: bool) -> None:
        """Note what a step of the session found missing. `last`: the session ran to its end."""
        if source := self._sources.get(peer):
            source.awaited.update(d for d in digests if d not in source.gone)
            source.compared = last
            self._settle()

    def received(self, event: RecordsReceived, now_s: float) -> None:
        if not self._sources:
            return
        admitted = event.admitted
        if admitted.stored and not event.origin and event.peer in self._sources:
            self._sources[event.peer].progress_s = now_s
        if admitted.full:
            self.store_full()
        for source in self._sources.values():
            source.awaited.difference_update(admitted.stored, admitted.known, admitted.ignored)
        self._settle()

    def gone(self, peer: bytes, digests: Sequence[bytes]) -> None:
        """Leave these digests awaited, so that one more session finds the records that replaced them."""
        if source := self._sources.get(peer):
            source.gone.update(source.awaited.intersection(digests))

    def store_full(self) -> None:
        for peer in list(self._sources):
            self.give_up(peer, "this node's store is full")

    def give_up(self, peer: bytes, reason: str) -> None:
        if source := self._sources.pop(peer, None):
            self.unfinished[source.name] = reason

    def replace_lost(self) -> None:
        """Let any peer that this node has caught up with stand in for the unlinked ones."""
        if self._finished_one:
            self._sources = {p: s for p, s in self._sources.items() if s.lost_s is None}

    def give_up_lost(self, hopeless: Callable[[bytes, str, float], bool]) -> None:
        """Give up each unlinked peer for which `hopeless(peer, address, lost_s)` holds."""
        for peer, source in list(self._sources.items()):
            if source.lost_s is not None and hopeless(peer, source.address, source.lost_s):
                self.give_up(peer, "the link ended during the copy")

    def to_repeat(self, now_s: float) -> list[bytes]:
        """Return the linked peers that need another session. Call it when no session or pull is pending."""
        for peer, source in list(self._sources.items()):
            if source.lost_s is None and source.stalled(now_s):
                self.give_up(peer, FRUITLESS)
        return [peer for peer, source in self._sources.items() if source.lost_s is None]

    def _settle(self) -> None:
        left = {p: s for p, s in self._sources.items() if s.awaited or not s.compared}
        self._finished_one |= len(left) < len(self._sources)
        self._sources = left
