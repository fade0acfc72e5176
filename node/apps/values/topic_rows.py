"""The rows of the dashboard's list, by topic: all records but older values, clears and deletes.

The store's index by topic cannot count them: it has hashes for names, and older values among its entries.
Arrivals are read only when a client asks, which keeps the work away from posts. Removals apply at once, so no
text outlives its record here.
"""

from collections.abc import Iterable

from node.apps.values.values import Values
from node.core import Core
from storage import Index
from storage.sums import TIME_BYTES
from validator import Record
from validator.series import ending_of, has_series, is_readable, name_of


class TopicRows:
    """The rows for a client that may read the prefixes `allowed`.

    Only arrivals whose ids begin with one of `under` are read, so those prefixes must cover all of its rows.

    Attributes:
        topics: by prefix, then by id, both with the latest arrival last. No topic is empty.
        keys: the keys of all rows.
    """

    def __init__(self, node: Core, series: Values, allowed: tuple[str, ...], under: tuple[str, ...]) -> None:
        self.topics: dict[str, dict[str, Record]] = {}
        self.keys = Index()
        self._node = node
        self._series = series
        self._allowed = allowed
        self._under = under
        self._values: dict[str, Record] = {}  # by name: the row of each series
        self._deletes: dict[str, Record] = {}  # by id: they have no row, but a value returns when one goes
        self._seq = 0

    def next_expiry(self) -> int | None:
        first = self.keys.first()
        return None if first is None else int.from_bytes(first[:TIME_BYTES], "big") + self._node.config.ttl_ms

    def read_piece(self, count_max: int) -> bool:
        """Take in the next arrivals. Return whether more may be left."""
        node = self._node
        arrived = node.arrivals(self._seq, count_max, prefix=self._under)
        rows: list[Record] = []
        names: dict[str, None] = {}  # an ordered set
        for _, record in arrived:
            if record is None:
                continue
            if self._series.is_shared(record):
                names[name_of(record)] = None
                if ending_of(record) == "delete":
                    self._deletes[record.id] = record
            elif record.id.startswith(self._allowed) and not (record.label and ending_of(record)):
                rows.append(record)
        self._add(rows)
        for name in names:
            self._settle(name)
        is_full = len(arrived) == count_max
        self._seq = arrived[-1][0] if is_full else node.store_statistics().seq
        return is_full

    def removed(self, id: str) -> None:
        """Drop the row of a record that has left the store, and show the value that it hid, if any."""
        delete = self._deletes.get(id)
        if delete is not None and not self._node.has(delete.digest):
            self._settle(name_of(self._deletes.pop(id)))
        row = self.topics.get(_prefix(id), {}).get(id)
        if row is not None and not self._node.has(row.digest):
            self._discard(row)
            if self._series.is_shared(row):
                self._settle(name_of(row))

    def _may_read(self, record: Record, name: str) -> bool:
        return is_readable(record, self._allowed) or name.startswith(self._allowed)

    def _settle(self, name: str) -> None:
        """Make the current value the only row of a series."""
        newest = self._series.newest(name)
        for before in (self._values.pop(name, None), self._series.plain(name)):
            if before is not None and (newest is None or before.key != newest.key):
                self._discard(before)
        if newest is not None and self._may_read(newest, name):
            self._add([newest])
            if has_series(newest):
                self._values[name] = newest

    def _add(self, records: Iterable[Record]) -> None:
        topics = self.topics
        keys: list[bytes] = []
        for record in records:
            prefix = _prefix(record.id)
            rows = topics[prefix] = topics.pop(prefix, {})
            before = rows.pop(record.id, None)
            if before is not None:
                self.keys.discard(before.key)
            rows[record.id] = record
            keys.append(record.key)
        self.keys.extend(keys)

    def _discard(self, record: Record) -> None:
        if self.keys.discard(record.key):
            prefix = _prefix(record.id)
            rows = self.topics[prefix]
            del rows[record.id]
            if not rows:
                del self.topics[prefix]


def _prefix(id: str) -> str:
    return id[: id.find("/") + 1]
