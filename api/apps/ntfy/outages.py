"""Group the notices of a check or a machine into outages, so that each outage is one notification.

An outage lasts from the first failure or alarm to the next recovery. The Android app sounds only for a
sequence id that it does not show yet, so the notices of an outage have its start in theirs. Clearing one
fixed sequence id would not do: a poll cancels no notification, and a repeated clear can erase a new alarm.

The start follows from the stored notices, so all nodes agree on it. Once the first notice has left the store,
only memory has the start. A node that has restarted since then takes the oldest notice that is left, so the
phone sounds once too often, and never too seldom.
"""

from collections.abc import Sequence
from typing import Final

from cachetools import LRUCache

from eventbus import Event, RecordExpired
from node.admission.hooks import AdmissionHooks
from node.node import Node
from validator import Record
from validator.series import RECOVERED_TAG, is_notice, name_of, rank_of, tags_in

# As many as a cluster can have checks.
REMEMBERED_MAX: Final = 10_000


class Outages(AdmissionHooks):
    """All times are those of ranks, in Unix milliseconds."""

    def __init__(self, node: Node) -> None:
        self._values = node.series
        self._starts = LRUCache[tuple[str, int], int](REMEMBERED_MAX)  # by the name and time of a notice
        # By name, the start of the outage whose first notice has left the store, until its recovery has too.
        self._open = LRUCache[str, int](REMEMBERED_MAX)
        node.bus.listen(self._on_events, "feeds")
        node.admission.add_hooks(self, "feeds")

    def start_of_notice(self, name: str, time_ms: int) -> int:
        """Return the start of the outage to which the notice of this time belongs."""
        start_ms = self._starts[name, time_ms] = self.start_at(name, time_ms)
        return start_ms

    def start_at(self, name: str, time_ms: int) -> int:
        """Return the start of the outage that goes on at this time, or else the time itself."""
        start_ms, earlier = time_ms, self._values.held_notices(name, before=(time_ms, b""))
        while (known_ms := self._starts.get((name, start_ms))) is None:
            notice = next(earlier, None)
            if notice is None:
                return min(start_ms, self._open.get(name, start_ms))
            if _is_recovery(notice):
                return start_ms
            start_ms = min(start_ms, rank_of(notice)[0])
        return known_ms

    def on_retracted(self, record: Record) -> None:
        self._note_removal(record)

    def _on_events(self, events: Sequence[Event]) -> None:
        for event in events:
            if type(event) is RecordExpired:
                self._note_removal(event.record)

    def _note_removal(self, record: Record) -> None:
        if is_notice(record):
            name = name_of(record)
            self._open[name] = self.start_of_notice(name, rank_of(record)[0])
            if _is_recovery(record):
                del self._open[name]


def _is_recovery(notice: Record) -> bool:
    return RECOVERED_TAG in tags_in(notice.attributes)
