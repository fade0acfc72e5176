"""Which hidden records carry the text of a plan, and which of them are to be erased.

A carrier is *kept* until a cancel outranks its plan or its message is retracted. It is then *doomed*, and the
scheduler replaces it with a tombstone. A renewal dooms nothing, because tombstones would outlive the short
first records. A plan that can still fire is never doomed.
"""

from collections import deque
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from node.series.plan import Plan
from validator import Record

# After a start, the journal keeps an expired row for ten minutes, in case the clock is wrong.
LINGER_MS: Final = 11 * 60_000


class Carrier(NamedTuple):
    id: str
    time_stamp: int
    planned: int
    message_id: str
    forget_ms: int


@dataclass(slots=True)
class _Name:
    cancelled_ms: int = -1
    kept: dict[str, Carrier] = field(default_factory=dict[str, Carrier])  # by id, in order of arrival


class Carriers:
    """An index of the carriers by name. It has no texts, and may list records that the store lacks."""

    def __init__(self, ttl_ms: int) -> None:
        self.doomed = deque[Carrier]()
        self._ttl_ms = ttl_ms
        self._names: dict[str, _Name] = {}
        self._by_message: dict[str, tuple[_Name, Carrier]] = {}  # the carrier that is forgotten last

    def ids(self, name: str) -> list[str]:
        """Return the kept carriers of all plans of a name."""
        return list(self._names[name].kept) if name in self._names else []

    def add(self, record: Record, plan: Plan, wall_ms: int, *, is_doomed: bool) -> None:
        entry = self._entry(plan.name)
        while (oldest := next(iter(entry.kept.values()), None)) and oldest.forget_ms <= wall_ms:
            self._forget(entry, oldest)
        if record.id in entry.kept:
            return
        forget_ms = max(record.ends_at(self._ttl_ms), wall_ms) + LINGER_MS
        carrier = Carrier(record.id, record.time_stamp, plan.planned, plan.id, forget_ms)
        if is_doomed or plan.planned <= entry.cancelled_ms:
            self.doomed.append(carrier)
            return
        entry.kept[record.id] = carrier
        if (last := self._by_message.get(plan.id)) is None or last[1].forget_ms <= forget_ms:
            self._by_message[plan.id] = entry, carrier

    def cancel(self, name: str, planned: int) -> None:
        """Doom the carriers of the plans up to this rank, also those that arrive later."""
        entry = self._entry(name)
        if planned > entry.cancelled_ms:
            entry.cancelled_ms = planned
            self._doom(entry, [each for each in entry.kept.values() if each.planned <= planned])

    def retract(self, message_id: str) -> None:
        if found := self._by_message.get(message_id):
            self._doom(found[0], [each for each in found[0].kept.values() if each.message_id == message_id])

    def drop(self, name: str) -> None:
        if entry := self._names.pop(name, None):
            for carrier in list(entry.kept.values()):
                self._forget(entry, carrier)

    def _entry(self, name: str) -> _Name:
        return self._names.get(name) or self._names.setdefault(name, _Name())

    def _doom(self, entry: _Name, carriers: list[Carrier]) -> None:
        self.doomed += carriers
        for carrier in carriers:
            self._forget(entry, carrier)

    def _forget(self, entry: _Name, carrier: Carrier) -> None:
        del entry.kept[carrier.id]
        if (last := self._by_message.get(carrier.message_id)) and last[1] is carrier:
            del self._by_message[carrier.message_id]
