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

from node.plans.plan import Plan
from validator import Record
from validator.series import PLAN_PREFIX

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
    cancelled_ms: int = -1
    kept: dict[str, PlanRecord] = field(default_factory=dict[str, PlanRecord])  # by id, in order of arrival
    renewed: bytearray = field(default_factory=bytearray)  # of `_PACKED`, in order of arrival
    last_report: tuple[PlanRecord, int] | None = None  # the first record of the newest, and its due time

    def unpacked(self) -> list[PlanRecord]:
        rows = _PACKED.iter_unpack(self.renewed)
        return [PlanRecord(PLAN_PREFIX + id.decode(), at, at, "", forget_ms) for id, at, forget_ms in rows]


class PlanRecords:
    """An index of the plans' records by name. It has no texts, and may list records that the store lacks."""

    def __init__(self, ttl_ms: int) -> None:
        self.to_erase = deque[PlanRecord]()
        self._ttl_ms = ttl_ms
        self._names: dict[str, _Name] = {}
        self._by_message: dict[str, tuple[_Name, PlanRecord]] = {}  # the one that is forgotten last

    def ids(self, name: str) -> list[str]:
        """Return the ids of the kept records of all plans of a name."""
        entry = self._names.get(name) or _Name()
        return [*(each.id for each in entry.unpacked()), *entry.kept]

    def add(self, record: Record, plan: Plan, wall_ms: int, *, is_leftover: bool) -> None:
        entry = self._entry(plan.name)
        while (oldest := next(iter(entry.kept.values()), None)) and oldest.forget_ms <= wall_ms:
            self._forget(entry, oldest)
        while entry.renewed and _PACKED.unpack_from(entry.renewed)[2] <= wall_ms:
            del entry.renewed[: _PACKED.size]
        if record.id in entry.kept:
            return
        forget_ms = max(record.ends_at(self._ttl_ms), wall_ms) + LINGER_MS
        held = PlanRecord(record.id, record.time_stamp, plan.planned, plan.id, forget_ms)
        if is_leftover or plan.planned <= entry.cancelled_ms:
            self.to_erase.append(held)
            return
        entry.kept[record.id] = held
        if (last := self._by_message.get(plan.id)) is None or last[1].forget_ms <= forget_ms:
            self._by_message[plan.id] = entry, held
        if plan.expects and len(record.id.encode()) == len(PLAN_PREFIX) + 24:
            self._renew(entry, held, plan.due_at)

    def _renew(self, entry: _Name, held: PlanRecord, due_at: int) -> None:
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
        if found := self._by_message.get(message_id):
            self._queue(found[0], [each for each in found[0].kept.values() if each.message_id == message_id])

    def drop(self, name: str) -> None:
        if entry := self._names.pop(name, None):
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
        if (last := self._by_message.get(held.message_id)) and last[1] is held:
            del self._by_message[held.message_id]
