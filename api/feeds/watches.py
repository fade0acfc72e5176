"""Find the readers that want an event, at a cost that does not depend on the others."""

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final

from api.access.counter import AddressCounter
from eventbus import Event, RecordExpired, RecordRetracted, RecordStored, RecordSuperseded

# The last record and the last notice, by number.
Place = tuple[int, int]

_NOWHERE: Final[Place] = 0, 0


class Watch:
    """One feed's interest in id prefixes, and optionally in notices.

    A watch rests from when its feed has read everything until an event concerns it. The feed may skip all
    that happened meanwhile.
    """

    __slots__ = ("_index", "_passed", "address", "prefixes", "wake", "wants_notices")

    def __init__(
        self, index: "WatchIndex", wake: Callable[[], None], address: str, *, wants_notices: bool
    ) -> None:
        self.address = address
        self.wake = wake
        self.wants_notices = wants_notices
        self.prefixes: tuple[str, ...] = ()
        self._index = index
        self._passed: Place | None = _NOWHERE  # None while it rests

    @property
    def is_resting(self) -> bool:
        return self._passed is None

    @property
    def passed(self) -> Place:
        """The place to which the feed may skip."""
        return self._passed or self._index.newest()

    def rest(self) -> None:
        self._passed = None
        self._index.rearm()

    def hit(self, before: Place) -> None:
        self._passed = self._passed or before
        self.wake()

    def select(self, prefixes: Iterable[str]) -> None:
        """Replace the prefixes. With none, the watch is out of the index."""
        old, new = set(self.prefixes), set(prefixes)
        self.prefixes = tuple(new)
        self._index.update(self, old - new, new - old)


class WatchIndex:
    """Watches by prefix. `newest` must not yet count the events that are passed to `match`."""

    def __init__(self, newest: Callable[[], Place], pairs: AddressCounter) -> None:
        self.newest = newest
        self._pairs = pairs  # of watch and prefix
        self._by_prefix: dict[str, list[Watch]] = {}
        # The lengths of the prefixes under each topic, which are all that an id must be cut to.
        self._lengths: dict[str, Counter[int]] = {}
        self._want_peers: set[Watch] = set()
        # A burst visits the watches of a prefix once, not once for each record.
        self._already_hit: set[tuple[str, bool]] = set()

    @property
    def size(self) -> int:
        return self._pairs.total

    def rearm(self) -> None:
        """Let the next event wake even the watches that were woken already."""
        self._already_hit.clear()

    def update(self, watch: Watch, removed: set[str], added: set[str]) -> None:
        self.rearm()
        self._pairs.change(watch.address, len(added) - len(removed))
        for prefix in added:
            if prefix not in self._by_prefix:
                self._lengths.setdefault(_topic(prefix), Counter())[len(prefix)] += 1
            self._by_prefix.setdefault(prefix, []).append(watch)
        for prefix in removed:
            self._by_prefix[prefix].remove(watch)
            if not self._by_prefix[prefix]:
                del self._by_prefix[prefix]
                self._lengths[_topic(prefix)] -= Counter([len(prefix)])
                if not self._lengths[_topic(prefix)]:
                    del self._lengths[_topic(prefix)]
        if watch.wants_notices and watch.prefixes:
            self._want_peers.add(watch)
        else:
            self._want_peers.discard(watch)

    def match(self, events: Iterable[Event]) -> bool:
        """Wake the watches that the events concern. Return whether there may be any."""
        before, found = self.newest(), False
        for event in events:
            if isinstance(event, RecordStored | RecordExpired):
                found |= self._match(event.record.id, isinstance(event, RecordExpired), before)
            elif isinstance(event, RecordRetracted):
                found |= self._match(event.tombstone.id, False, before)
            elif isinstance(event, RecordSuperseded):
                found |= self._match(event.winner.id, False, before)
            else:
                for watch in self._want_peers:
                    watch.hit(before)
                    found = True
        return found

    def _match(self, id: str, is_notice: bool, before: Place) -> bool:
        found = False
        for topic in ("", _topic(id)):
            for length in self._lengths.get(topic, ()):
                if watches := self._by_prefix.get(prefix := id[:length]):
                    found = True
                    if (prefix, is_notice) not in self._already_hit:
                        self._already_hit.add((prefix, is_notice))
                        for watch in watches:
                            if watch.wants_notices or not is_notice:
                                watch.hit(before)
        return found


def _topic(text: str) -> str:
    """Up to and with the first slash; empty without one."""
    return text[: text.find("/") + 1]
