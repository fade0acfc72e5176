"""One rule's place in the store.

Notices and the notification log always stay in memory. From the disk, only the rule's own topics are read. If
that fails, the cursor goes on with what is in memory, so that alarms still ring, and reads the rest later.
"""

from math import inf
from typing import Final

from cluster.protocol.engine_io import Now
from node.admission import is_hidden
from node.apps.alerts.notify.rule import DEFAULT_PREFIX, Rule
from storage import Store, StoreReader, StoreUnreadable
from validator import Record
from validator.series import is_notice, is_planned

# One read takes in at most so many records, so that a large store does not block the node.
READ_RECORDS: Final = 1_000

RETRY_S: Final = 5.0


class Cursor:
    """`is_behind` says that `read` has not reached the end of the store."""

    def __init__(self, rule: Rule, store: Store) -> None:
        self.is_behind = True
        self._store = store
        self._reader = StoreReader(store)
        self._prefixes = () if rule.every_ms else rule.prefixes or (DEFAULT_PREFIX,)
        self._seq = 0  # of the last record that was read
        self._missed_seq: int | None = None  # records after this one may have been left on the disk
        self._retry_s = -inf

    def has_retry_due(self, now: Now) -> bool:
        return self._missed_seq is not None and now.s >= self._retry_s

    def read(self, floor_ms: int, now: Now) -> list[Record]:
        """Return the next arrivals. After a failure of the disk, ordinary records may come twice."""
        missed = self._read_missed(floor_ms, now)
        try:
            arrived = self._after(self._seq, self._prefixes, floor_ms, now)
        except StoreUnreadable:
            if self._missed_seq is None:
                self._missed_seq = self._seq
            arrived = self._after(self._seq, (), floor_ms, now)
        newest_seq = self._store.statistics().seq
        self._seq = arrived[-1][0] if arrived else newest_seq
        self.is_behind = self._seq < newest_seq
        return missed + [record for _, record in arrived]

    def _read_missed(self, floor_ms: int, now: Now) -> list[Record]:
        if self._missed_seq is None or now.s < self._retry_s:
            return []
        try:
            arrived = self._after(self._missed_seq, self._prefixes, floor_ms, now)
        except StoreUnreadable:
            self._retry_s = now.s + RETRY_S
            return []
        self._missed_seq = arrived[-1][0] if arrived and arrived[-1][0] < self._seq else None
        return [record for seq, record in arrived if seq <= self._seq and _is_ordinary(record)]

    def _after(
        self, seq: int, prefixes: tuple[str, ...], floor_ms: int, now: Now
    ) -> list[tuple[int, Record]]:
        return self._reader.candidates(
            seq, now.wall_ms, READ_RECORDS, floor_ms=floor_ms, disk_prefixes=prefixes
        )


def _is_ordinary(record: Record) -> bool:
    return not (is_hidden(record) or is_notice(record) or is_planned(record))
