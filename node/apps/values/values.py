"""The index of values: from a series' name to its records, in order of rank.

It follows the bus, so it holds nothing that the store does not. A record whose id is the name also counts as
a value; the store finds that one, so plain records cost the index nothing.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from heapq import merge
from itertools import islice, takewhile
from typing import Protocol

from eventbus import Event, EventBus, RecordExpired, RecordStored, RecordSuperseded
from node.admission import Admission, is_hidden
from node.admission.hooks import AdmissionHooks
from node.application import Application
from node.apps.values.number import number_in
from node.names.sorted_names import SortedNames
from storage import Store, candidates_of
from validator import Record
from validator.series import Rank, ending_of, has_series, is_notice, is_planned, name_of, rank_of

__all__ = ["Values", "name_of", "rank_of"]

_LOAD_RECORDS = 10_000

# The records of each name, with the lowest rank first. No list is empty.
_Members = dict[str, list[Record]]


class ValueHooks(Protocol):
    """The hook for an application that stores its notices in the series of a value."""

    def takes_values(self, name: str) -> bool:
        """Return whether a check watches the values of this name. Its notices then are no values."""


class Values(Application, AdmissionHooks):
    """The values of all series. They are updated before other listeners of the bus are called."""

    part = "values"

    def __init__(
        self,
        store: Store,
        bus: EventBus,
        admission: Admission,
        wall_ms: Callable[[], int],
    ) -> None:
        self._hooks: list[ValueHooks] = []
        self._store = store
        self._wall_ms = wall_ms
        self._values: _Members = {}
        self._deletes: _Members = {}  # records with `ends: delete`
        self._names = SortedNames()  # the keys of `_values`
        self._numeric = SortedNames()  # those of them that have had a number
        self._load()
        bus.listen(self._on_events, self.part, first=True)
        admission.add_hooks(self, self.part)

    def newest(self, name: str) -> Record | None:
        """Return the current value; None if there is none, or `ends: delete` came after it."""
        value = self.last_value(name)
        delete = self._last(self._deletes, name)
        if value is not None and is_notice(value) and self._takes_values(name):
            values = filter(self._lives, reversed(self._values.get(name, ())))
            value = next((each for each in values if not is_notice(each)), None)
        if value is not None and delete is not None and rank_of(delete) > rank_of(value):
            return None
        return value

    def last_value(self, name: str) -> Record | None:
        """Return the value with the highest rank, even if `ends: delete` came after it."""
        last = self._last(self._values, name)
        plain = self.plain(name)
        if last is None or plain is None:
            return last or plain
        return max(last, plain, key=rank_of)

    def last_in_series(self, name: str) -> Record | None:
        """Return the newest value or delete that has the attribute `series`."""
        lasts = self._last(self._values, name), self._last(self._deletes, name)
        return max(filter(None, lasts), key=rank_of, default=None)

    def newest_messages(self, name: str) -> list[Record]:
        """Return the messages of plans that no other value follows, with the latest time stamp first."""
        found = takewhile(is_planned, reversed(self._values.get(name, ())))
        return sorted(filter(self._lives, found), key=lambda record: -record.time_stamp)

    def last_indexed(self, name: str) -> Record | None:
        """Return the newest value with `series`, without asking the store. It may have just expired."""
        values = self._values.get(name)
        return values[-1] if values else None

    def newest_ms(self, name: str) -> int:
        """Return the time in the highest rank of a value or a delete; 0 if there is neither."""
        lasts = self.last_value(name), self._last(self._deletes, name)
        return max((rank_of(record)[0] for record in lasts if record), default=0)

    def history(self, name: str, before: Rank | None = None, count_max: int | None = None) -> list[Record]:
        """Return the values that rank below `before`, newest first, also those before a delete."""
        values = self._values.get(name, [])
        plain = self.plain(name)
        end = len(values) if before is None else bisect_left(values, before, key=rank_of)
        found: Iterator[Record] = filter(self._lives, map(values.__getitem__, reversed(range(end))))
        if plain and (before is None or rank_of(plain) < before):
            found = iter(merge(found, (plain,), key=rank_of, reverse=True))
        return list(islice(found, count_max))

    def count(self, name: str) -> int:
        """Return the number of values. Expired ones count until the sweep removes them."""
        count = len(self._values.get(name, ()))
        if self.plain(name) is not None:
            count += 1
        return count

    def names(self, prefix: str = "", after: str = "", count_max: int | None = None) -> list[str]:
        """Return the names that have a value with the attribute `series`, sorted."""
        return list(islice(self._names.under(prefix, after), count_max))

    def numeric_names(self, prefix: str, after: str) -> Iterator[str]:
        """Yield the names whose current value is a number, sorted."""
        for name in self._numeric.under(prefix, after):
            newest = self.newest(name)
            if newest is not None and number_in(newest.raw):
                yield name

    def is_unused(self, name: str) -> bool:
        """Return whether the name has no member, and is free as an id."""
        return self._store.get(name, self._wall_ms()) is None and self.last_in_series(name) is None

    def is_shared(self, record: Record) -> bool:
        """Return whether another record may have this name. If not, callers can skip the slower `newest`."""
        if record.label and has_series(record):
            return True
        return record.id in self._values or record.id in self._deletes

    def plain(self, name: str) -> Record | None:
        """Return the value whose id is the name."""
        record = self._store.get(name, self._wall_ms())
        if record is None or is_hidden(record):
            return None
        if record.label and (has_series(record) or ending_of(record)):
            return None
        return record

    def _lives(self, record: Record) -> bool:
        return self._store.by_digest(record.digest, self._wall_ms()) is not None

    def _last(self, members: _Members, name: str) -> Record | None:
        """Return the living record of this name with the highest rank."""
        # `ClockWatch` drops records from the future without an event.
        while (records := members.get(name)) and not self._store.has(records[-1].digest):
            self._discard(records[-1])
        return next(filter(self._lives, reversed(records or ())), None)

    def _load(self) -> None:
        candidates = candidates_of(self._store)
        seq = 0
        # Asking for time 0 also yields the expired records that the sweep has not removed. The index needs
        # them, because a clock that is set back revives them.
        while arrived := candidates(seq, 0, _LOAD_RECORDS, kinds=("series",)):
            for _, record in arrived:
                members = self._members_for(record)
                if members is not None:
                    members.setdefault(name_of(record), []).append(record)
            seq = arrived[-1][0]
        for records in (*self._values.values(), *self._deletes.values()):
            records.sort(key=rank_of)
        self._names = SortedNames(self._values)
        self._numeric = SortedNames(
            name for name, values in self._values.items() if any(number_in(value.raw) for value in values)
        )

    def _on_events(self, events: Sequence[Event]) -> None:
        expired: list[Record] = []
        for event in events:
            if type(event) is RecordStored:
                if event.record.label:
                    self._add(event.record)
            elif type(event) is RecordExpired:
                if event.record.label:
                    expired.append(event.record)
            elif type(event) is RecordSuperseded:
                self._discard(event.loser)
        if expired:
            self._expire(expired)

    def _expire(self, records: list[Record]) -> None:
        """Cut the oldest values of a name off in one go, because each `del` moves the rest of the list."""
        cuts = Counter[str]()
        others: list[Record] = []
        for record in records:
            if self._members_for(record) is None:
                continue
            name = name_of(record)
            values = self._values.get(name, ())
            cut = cuts[name]
            if cut < len(values) - 1 and values[cut].key == record.key:
                cuts[name] += 1
            else:
                others.append(record)
        for name, cut in cuts.items():
            del self._values[name][:cut]
        for record in others:
            self._discard(record)

    def _members_for(self, record: Record) -> _Members | None:
        """Return the table in which a record is indexed, or None if it is in neither."""
        if not has_series(record) or is_hidden(record):
            return None
        ending = ending_of(record)
        if ending == "clear":
            return None
        return self._deletes if ending == "delete" else self._values

    def _add(self, record: Record) -> None:
        members = self._members_for(record)
        # A later record of the same frame may have replaced it already.
        if members is None or not self._store.has(record.digest):
            return
        name = name_of(record)
        if members is self._values and name not in self._numeric and number_in(record.raw):
            self._numeric.add(name)
        records = members.get(name)
        if records is None:
            members[name] = [record]
            if members is self._values:
                self._names.add(name)
            return
        rank = rank_of(record)
        if rank > rank_of(records[-1]):
            records.append(record)
            return
        at = bisect_left(records, rank, key=rank_of)
        if records[at].key != record.key:
            records.insert(at, record)

    def add_hooks(self, hooks: ValueHooks) -> None:
        self._hooks.append(hooks)

    def _takes_values(self, name: str) -> bool:
        return any(hooks.takes_values(name) for hooks in self._hooks)

    def on_retracted(self, record: Record) -> None:
        self._discard(record)

    def _discard(self, record: Record) -> None:
        members = self._members_for(record)
        if members is None:
            return
        name = name_of(record)
        records = members.get(name)
        if records is None:
            return
        at = 0 if records[0] is record else bisect_left(records, rank_of(record), key=rank_of)
        if at < len(records) and records[at].key == record.key:
            del records[at]
        if not records:
            del members[name]
            if members is self._values:
                self._names.discard(name)
                self._numeric.discard(name)
