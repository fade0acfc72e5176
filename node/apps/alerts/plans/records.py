"""Which hidden records hold the text of a plan, and which of them are to be erased.

A plan's text is in its first record and in each copy. Such a record is *kept* until a cancel outranks its
plan or its message is retracted. It then moves to `to_erase`, and the scheduler replaces it with a tombstone.
A renewal erases nothing, because tombstones would outlive the short first records. The records of a plan that
can still fire are never erased.

Most records belong to reports that were renewed in time. Their messages never exist, so only a cancel can
erase them, and they are kept packed: as objects they would take half as much memory as the store does.
"""

from collections import deque
from dataclasses import dataclass, field
from struct import Struct
from typing import Final, NamedTuple

from node.apps.alerts.plans.plan import StoredPlan
from validator import Record
from validator.series import PLAN_PREFIX
from validator.stored_time import is_set_back

# After a start, the journal keeps an expired row for ten minutes, in case the clock is wrong.
LINGER_MS: Final = 11 * 60_000

# The id of a plan's first record without its prefix, its time stamp, and `forget_ms`.
_PACKED: Final = Struct("<24sQQ")


class PlanRecord(NamedTuple):
    """A record that holds a plan's text. At `forget_ms`, neither the store nor the journal has it."""

    id: str
    time_stamp: int
    planned: int
    message_id: str
    forget_ms: int


@dataclass(slots=True)
class _Name:
    """The records of the plans of one name."""

    cancelled_ms: int = -1  # the rank of its last cancel
    kept: dict[str, PlanRecord] = field(default_factory=dict[str, PlanRecord])  # by id, in order of arrival
    renewed: bytearray = field(default_factory=bytearray)  # of `_PACKED`, in order of arrival
    last_report: tuple[PlanRecord, int] | None = None  # the first record of the newest, and its due time

    def unpacked(self) -> list[PlanRecord]:
        rows = _PACKED.iter_unpack(self.renewed)
        return [PlanRecord(PLAN_PREFIX + id.decode(), at, at, "", forget_ms) for id, at, forget_ms in rows]


class _Kept(NamedTuple):
    entry: _Name
    record: PlanRecord


class PlanRecords:
    """An index of the plans' records by name. It has no texts, and may list records that the store lacks."""

    def __init__(self, ttl_ms: int) -> None:
        self.to_erase = deque[PlanRecord]()
        self._ttl_ms = ttl_ms
        self._names: dict[str, _Name] = {}
        self._by_message: dict[str, _Kept] = {}  # the one that is forgotten last

    def ids(self, name: str) -> list[str]:
        """Return the ids of the kept records of all plans of a name."""
        entry = self._names.get(name) or _Name()
        return [*(each.id for each in entry.unpacked()), *entry.kept]

    def add(self, record: Record, plan: StoredPlan, wall_ms: int, *, is_leftover: bool) -> None:
        """Keep a record that holds this plan. Queue it for erasure if it is a leftover, or is cancelled."""
        entry = self._entry(plan.name)
        self._forget_expired(entry, wall_ms)
        if record.id in entry.kept:
            return
        if plan.expects and is_set_back(entry.cancelled_ms, plan.planned, wall_ms):
            entry.cancelled_ms = -1  # The check was defined again after the clock was set back.
        forget_ms = max(record.ends_at(self._ttl_ms), wall_ms) + LINGER_MS
        held = PlanRecord(record.id, record.time_stamp, plan.planned, plan.id, forget_ms)
        if is_leftover or plan.planned <= entry.cancelled_ms:
            self.to_erase.append(held)
            return
        entry.kept[record.id] = held
        last = self._by_message.get(plan.id)
        if last is None or last.record.forget_ms <= forget_ms:
            self._by_message[plan.id] = _Kept(entry, held)
        is_first_record = len(record.id.encode()) == len(PLAN_PREFIX) + 24  # The id of a copy has a suffix.
        if plan.expects and is_first_record:
            self._renew(entry, held, plan.due_at)

    def _forget_expired(self, entry: _Name, wall_ms: int) -> None:
        while entry.kept:
            oldest = next(iter(entry.kept.values()))
            if oldest.forget_ms > wall_ms:
                break
            self._forget(entry, oldest)
        while entry.renewed:
            _, _, forget_ms = _PACKED.unpack_from(entry.renewed)
            if forget_ms > wall_ms:
                break
            del entry.renewed[: _PACKED.size]

    def _renew(self, entry: _Name, held: PlanRecord, due_at: int) -> None:
        """Note the first record of a report, and pack that of the report before if this one is in time."""
        last, last_due_at = entry.last_report or (held, 0)
        if last.planned < held.planned < last_due_at and last.id in entry.kept:
            self._forget(entry, last)
            entry.renewed += _PACKED.pack(
                last.id[len(PLAN_PREFIX) :].encode(), last.time_stamp, last.forget_ms
            )
        if last.planned <= held.planned:
            entry.last_report = held, due_at

    def cancel(self, name: str, planned: int) -> None:
        """Queue for erasure the records of the plans up to this rank, also those that arrive later."""
        entry = self._entry(name)
        if planned > entry.cancelled_ms:
            entry.cancelled_ms = planned
            entry.kept = {each.id: each for each in entry.unpacked()} | entry.kept
            entry.renewed.clear()
            self._queue(entry, [each for each in entry.kept.values() if each.planned <= planned])

    def retract(self, message_id: str) -> None:
        """Queue for erasure the records of the plans whose message has this id."""
        found = self._by_message.get(message_id)
        if found is not None:
            kept = found.entry.kept.values()
            self._queue(found.entry, [each for each in kept if each.message_id == message_id])

    def drop(self, name: str) -> None:
        entry = self._names.pop(name, None)
        if entry is not None:
            for held in list(entry.kept.values()):
                self._forget(entry, held)

    def _entry(self, name: str) -> _Name:
        return self._names.get(name) or self._names.setdefault(name, _Name())

    def _queue(self, entry: _Name, records: list[PlanRecord]) -> None:
        self.to_erase += records
        for held in records:
            self._forget(entry, held)

    def _forget(self, entry: _Name, held: PlanRecord) -> None:
        del entry.kept[held.id]
        last = self._by_message.get(held.message_id)
        if last is not None and last.record is held:
            del self._by_message[held.message_id]
