"""The room for alarms, which lies beyond a store's limits and beyond its reserve.

The room has *parts*, which the store's caller names. Each part has its own limits, so that a job that fails
every second cannot keep a dead machine from being reported.

The layers above deal with a full store like this:

1. Admission lets the records of nodes use the room for alarms, if `node/apps/alerts/members/alarm_parts.py`
   finds their check or member. A report without room travels as its entry instead (`PlanTracker.on_no_room`).
2. `cluster/broadcast/full_stores.py` tells the peers, which then send only what the store still takes.
3. `node/apps/alerts/members/health.py` publishes a node's troubles, for the status, destinations and
   heartbeats. To add a kind, append a function to `Health.checks`.
"""

from collections import Counter
from typing import Final

from storage.base import StoreLimits
from storage.memory.tables import Entry
from validator import Record

# Each part holds this fraction of the store's limits, but no less than the two minimums.
PART_DIVISOR: Final = 64
PART_RECORDS_MIN: Final = 512
PART_BYTES_MIN: Final = 1024 * 1024

# The part for the alarms that a journal held before a restart. It is as large as a node's four parts
# together, and leaves those empty.
RESTORED: Final = "restored"
_RESTORED_PARTS: Final = 4


class AlarmRoom:
    """Counts the records of a store that are in the room. `records` and `bytes` are sums over all parts."""

    def __init__(self, limits: StoreLimits) -> None:
        self.records = 0
        self.bytes = 0
        self._records_max = max(limits.records_max // PART_DIVISOR, PART_RECORDS_MIN)
        self._bytes_max = max(limits.bytes_max // PART_DIVISOR, PART_BYTES_MIN)
        self._parts: dict[bytes, str] = {}  # by the key of each record
        self._part_records = Counter[str]()
        self._part_bytes = Counter[str]()

    def fits(self, part: str, size_bytes: int) -> bool:
        scale = _RESTORED_PARTS if part == RESTORED else 1
        if self._part_records[part] >= scale * self._records_max:
            return False
        return self._part_bytes[part] + size_bytes <= scale * self._bytes_max

    def take(self, record: Record, part: str | None) -> bool:
        """Count the record if it has a part and fits there. Return whether it does."""
        if part is None or not self.fits(part, record.size_bytes):
            return False
        self._add(record, part)
        return True

    def hand_over(self, loser: Record, winner: Record) -> None:
        """Count a record that replaces one in the room. Otherwise retractions would lift the room's bound."""
        if loser.key in self._parts:
            self._add(winner, self._parts[loser.key])

    def discard(self, record: Entry) -> None:
        part = self._parts.pop(record.key, None)
        if part is not None:
            self._count(part, -1, -record.size_bytes)

    def _add(self, record: Record, part: str) -> None:
        if record.key in self._parts:
            return
        self._parts[record.key] = part
        self._count(part, 1, record.size_bytes)

    def _count(self, part: str, records: int, size_bytes: int) -> None:
        self.records += records
        self.bytes += size_bytes
        self._part_records[part] += records
        self._part_bytes[part] += size_bytes
