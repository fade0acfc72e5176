"""Follow the entries and plans of checks, and ring. No I/O and no clock; the scheduler calls all of it."""

from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Iterator, Sequence
from heapq import merge
from typing import Final, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.protocol.table_messages import VALUE_BYTES_MAX, RegistryEntry
from cluster.registry.table import REPORT, RegistryTable, read_value
from node.admission import Admission, PostResult
from node.checks import messages
from node.checks.entries import CHECK, ENTRIES_MAX, PAUSE, RESULTS_MAX, RUNG, Check, Report, Rung
from node.checks.pauses import Pauses, covers
from node.checks.schedule import Schedule
from node.series import order
from node.series.plan import Draft, Plan, message_of
from node.series.plan_index import PlanIndex, Timers, names_under
from storage import Store
from validator import FUTURE_MS_MAX, Record
from validator.series import FAILED_TAG, MISSING_TAG, ending_of, is_notice, member, tags_in

State = Literal["up", "late", "failed", "paused"]

# The longest step by which the time stamp of an old alarm moves forward.
STEP_MS_MAX: Final = 30 * 60_000

# The time until the next attempt, after the store has refused an alarm.
RETRY_MS: Final = 5_000

# With texts of this length, a definition fits into an entry whatever its attributes.
CUT_CHARS: Final = 250

_WARNINGS_MAX: Final = 1_024


class Status(NamedTuple):
    """What is known of one check.

    Attributes:
        rung: None unless the alarm of this report was stored.
        paused_until: 0 if it is not paused.
        fault: why it counts as failed, if no report says so.
    """

    name: str
    state: State
    check: Check
    report: Report
    rung: Rung | None
    paused_until: int
    fault: str


class Checks:
    """The checks of one node.

    Args:
        write: merges entries into `table`, floods and saves them, and passes them to `follow`.

    Attributes:
        due: when each defined check rings next.
        drafts: notices and recoveries that wait to be stored. A listener of the bus must not store them.
        warnings: by the digest of a posted record, what to tell its client, as that it has ended a check.
    """

    def __init__(
        self,
        table: RegistryTable,
        write: Callable[[Sequence[RegistryEntry]], None],
        store: Store,
        admission: Admission,
        index: PlanIndex,
        ttl_ms: int,
    ) -> None:
        self.pauses = Pauses(table)
        self.due = Timers()
        self.drafts: list[Draft] = []
        self.warnings: dict[bytes, str] = {}
        self._table = table
        self._write = write
        self._store = store
        self._admission = admission
        self._index = index
        self._ttl_ms = ttl_ms
        self._names: list[str] = []  # of the defined checks, sorted

    def __len__(self) -> int:
        return len(self._names)

    # --- reading ----------------------------------------------------------------------------------------

    def definition(self, name: str) -> Check | None:
        return read_value(self._table.of_kind(CHECK).get(name), Check)

    def was_ended(self, name: str) -> bool:
        return (entry := self._table.get(f"{CHECK}/{name}")) is not None and not entry.value

    def owns(self, plan: Plan) -> bool:
        """Whether the entries decide about this plan's alarm, so that the scheduler must not send it."""
        if not plan.expects or self.definition(plan.name) is not None:
            return plan.expects
        return self.was_ended(plan.name) and (not plan.raw or MISSING_TAG in tags_in(plan.attributes))

    def status(self, name: str, wall_ms: int) -> Status | None:
        """Also for an alarm that has no definition."""
        if (check := self.definition(name)) is not None:
            report = self._report(name, check)
            rung = read_value(self._table.of_kind(RUNG).get(name), Rung)
            rung = rung if rung and rung.planned >= report.planned else None
        elif (plan := self._index.get(name)) is not None and plan.expects and not self.owns(plan):
            within_ms = round(plan.due_at - plan.planned, -3)
            raw, back = plan.raw or messages.alarm_text(name, within_ms), messages.back_text(name)
            check = Check(Schedule(within_ms), raw, back, messages.own_attributes(plan.attributes))
            report = _report_of(plan, None)
            rung = None if plan.raw else Rung(plan.due_at, plan.planned, plan.due_at, False)
        else:
            return None
        until = self.pauses.until(name, wall_ms)
        fault = _FROM_THE_FUTURE if _is_ahead(report.planned, wall_ms) else ""
        state: State = "failed" if report.has_failed or fault else "up"
        state = "paused" if until else "late" if rung or report.due_at <= wall_ms else state
        return Status(name, state, check, report, rung, until, fault)

    def under(self, prefix: str, after: str, wall_ms: int) -> Iterator[Status]:
        """Yield by name."""
        defined = self._table.of_kind(CHECK)
        others = (p.name for p in self._index.under(prefix, after) if p.expects and p.name not in defined)
        for name in merge(names_under(self._names, prefix, after), others):
            if status := self.status(name, wall_ms):
                yield status

    def names(self, prefix: str, after: str) -> Iterator[str]:
        """Yield the names of the defined checks, sorted."""
        return names_under(self._names, prefix, after)

    def plan_of(self, status: Status) -> Plan:
        """The index's plan comes first, because earlier releases fire that one."""
        plan = self._index.get(status.name)
        if plan is not None and plan.raw and plan.expects and plan.planned == status.report.planned:
            return plan
        return messages.plan_of(status.name, status.check, status.report)

    def last_plan(self, name: str, wall_ms: int) -> Plan | None:
        """Return the newest report of a defined check, also after the index has forgotten it."""
        if (check := self.definition(name)) is None:
            return None
        report = self._report(name, check)
        return None if _is_ahead(report.planned, wall_ms) else messages.plan_of(name, check, report)

    def takes_values(self, name: str) -> bool:
        return (check := self.definition(name)) is not None and check.schedule.values

    def was_told(self, status: Status, wall_ms: int) -> bool:
        """Whether an alarm or a failure was posted since the last success, so that a recovery is due."""
        pauses = self.pauses.over(status.name, wall_ms).values()
        is_held = any(pause.since <= status.report.planned for pause in pauses)
        return status.rung is not None or (status.report.has_failed and not is_held)

    def _report(self, name: str, check: Check) -> Report:
        """A definition counts as a report if the one that was written with it has not arrived."""
        if (report := read_value(self._table.of_kind(REPORT).get(name), Report)) is not None:
            return report
        at = self._table.of_kind(CHECK)[name].version
        return Report(at, at, 0, check.schedule.due_ms(at), *member(name, messages.token_of(at, name)), [])

    # --- changes ----------------------------------------------------------------------------------------

    def has_room(self, name: str) -> bool:
        return len(self) < ENTRIES_MAX or self._table.get(f"{CHECK}/{name}") is not None

    def define(self, plan: Plan, check: Check, wall_ms: int) -> str:
        """Write the definition if it differs, with the report of `plan`. Return a warning, if any."""
        name, warning = plan.name, ""
        if not self.has_room(name):
            return f"the cluster has {ENTRIES_MAX} checks, so this alarm rings only once; retract some checks"
        if len(msgspec.json.encode(check)) > VALUE_BYTES_MAX:
            check = replace(check, raw=check.raw[:CUT_CHARS], back=check.back[:CUT_CHARS])
            warning = f"the texts are long, so the alarm may have only their first {CUT_CHARS} characters"
        if check != self.definition(name):
            rung = Rung(plan.due_at, plan.planned, plan.due_at, False)
            sent = [] if plan.raw else [self._table.edit(f"{RUNG}/{name}", rung, plan.due_at)]
            defined = self._table.edit(f"{CHECK}/{name}", check, wall_ms)
            self._write([*self._newer_report(plan, wall_ms), *sent, defined])
        return warning

    def end(self, name: str, wall_ms: int) -> list[str]:
        """Write the tombstones, and return their keys. The pause goes too, or it would mute a new check."""
        keys = [f"{kind}/{name}" for kind in (REPORT, RUNG, PAUSE) if name in self._table.of_kind(kind)]
        keys = [f"{CHECK}/{name}", *(key for key in keys if key != f"{PAUSE}/{name}" or name[-1] != "/")]
        self._write([self._table.tombstone(key, wall_ms) for key in keys])
        return keys

    def interrupt(self, status: Status, cause: str, wall_ms: int) -> str:
        """End a check by a post that has always ended alarms. Return the warning for the client, if any."""
        if status.check.schedule.values:
            return ""
        self.end(status.name, wall_ms)
        text = f"{status.name} is no longer watched, because {cause}"
        self.drafts.append(messages.ended(status.name, text, wall_ms))
        return f"{text}; run dayfly expect again, with --values if values are to count as reports"

    def warn(self, record: Record, warning: str) -> None:
        if warning:
            self.warnings[record.digest] = warning
            if len(self.warnings) > _WARNINGS_MAX:
                del self.warnings[next(iter(self.warnings))]

    def pause(self, name: str, until_ms: int, wall_ms: int) -> list[str]:
        """Return the keys that were written, or none if there are too many pauses."""
        active = self.pauses.active(wall_ms)
        if len(active) >= ENTRIES_MAX and name not in active:
            return []
        entries = self.pauses.to_pause(name, until_ms, wall_ms)
        self._write(entries)
        for plan in list(self._index.under(name)):  # the scheduler knows no pauses
            if covers(name, plan.name) and not self.owns(plan) and (held := self.status(plan.name, wall_ms)):
                self.define(plan, held.check, wall_ms)
        return [entries[-1].key]

    def resume(self, name: str, wall_ms: int) -> list[str]:
        """Return the keys of the pauses that were ended."""
        self._write(entries := self.pauses.to_resume(name, wall_ms))
        return [entry.key for entry in entries]

    # --- following --------------------------------------------------------------------------------------

    def follow(self, keys: Iterable[str], wall_ms: int) -> list[str]:
        """Take the keys of the entries that were loaded or have changed. Return the names they concern."""
        names: dict[str, None] = {}
        for kind, _, name in (key.partition("/") for key in keys):
            if kind == PAUSE and name.endswith("/"):
                names |= dict.fromkeys(self.names(name, ""))
            elif kind in (CHECK, REPORT, RUNG, PAUSE):
                names[name] = None
        for name in names:
            is_listed = self._names[(at := bisect_left(self._names, name)) : at + 1] == [name]
            if self.definition(name) is None:
                self.due.clear(name)
                del self._names[at : at + is_listed]
                continue
            if not is_listed:
                insort(self._names, name)
            if plan := self._index.get(name):
                self.note_plan(plan, wall_ms)
            self._set_timer(name, wall_ms)
        return list(names)

    def note_plan(self, plan: Plan, wall_ms: int) -> None:
        """Every node derives the same entry, so it is merged without being flooded."""
        if plan.expects and plan.name in self._table.of_kind(CHECK):
            for entry in self._newer_report(plan, wall_ms):
                self._table.merge(entry, bounded=False)
                self._set_timer(plan.name, wall_ms)

    def plan_for(self, value: Record, status: Status, wall_ms: int) -> Plan | None:
        """Return the plan for a value that is a report, and queue the recovery if one is due."""
        name, check, at = status.name, status.check, value.time_stamp
        if not check.schedule.values or ending_of(value) or is_notice(value):
            return None
        if self.was_told(status, wall_ms):
            self.drafts.append(messages.recovery(name, check, at - 1))
        since, gap = order.continuity(self.last_plan(name, wall_ms), at + 1)
        id, series = member(name, messages.token_of(at + 1, name, check.raw))
        report = Report(at + 1, since, gap, check.schedule.due_ms(at), id, series, [])
        return messages.plan_of(name, check, report)

    def _newer_report(self, plan: Plan, wall_ms: int) -> list[RegistryEntry]:
        held = read_value(self._table.of_kind(REPORT).get(plan.name), Report)
        if held is not None and _is_ahead(held.planned, wall_ms):
            held = None
        if _is_ahead(plan.planned, wall_ms) or (held is not None and plan.planned <= held.planned):
            return []
        return [self._table.edit(f"{REPORT}/{plan.name}", _report_of(plan, held), plan.planned)]

    # --- ringing ----------------------------------------------------------------------------------------

    def ring(self, horizon_ms: int, wall_ms: int, count_max: int) -> list[PostResult]:
        """Store what is due by `horizon_ms`, and return the results."""
        results, entries = list[PostResult](), list[RegistryEntry]()
        while len(results) < count_max and (first := self.due.first()) and first[0] <= horizon_ms:
            name = first[1]
            self.due.set(name, wall_ms + RETRY_MS)
            if (status := self.status(name, wall_ms)) is None:
                self.due.clear(name)
                continue
            rung = self._next_rung(status, horizon_ms, wall_ms)
            results.append(result := self._admission.store_own(*self._draft(status, rung), wall_ms).result)
            if result not in (PostResult.FULL, PostResult.REFUSED) and rung != status.rung:
                entries.append(self._table.edit(f"{RUNG}/{name}", rung, rung.until))
            elif result is not PostResult.FULL:
                self._set_timer(name, wall_ms, not_before_ms=wall_ms + RETRY_MS)
        if entries:
            self._write(entries)
        return results

    def _set_timer(self, name: str, wall_ms: int, not_before_ms: int = 0) -> None:
        status, at_ms = self.status(name, wall_ms), None
        if status is not None and (rung := status.rung) is None:
            at_ms = status.report.due_at
        elif status is not None and rung is not None:
            at_ms = rung.time_stamp if self._is_missing(status, rung, wall_ms) else _reminder_ms(status, rung)
        if status is None or at_ms is None:
            self.due.clear(name)
        else:
            self.due.set(name, max(at_ms, status.paused_until, not_before_ms))

    def _is_missing(self, status: Status, rung: Rung, wall_ms: int) -> bool:
        """Entries overtake records, so the record may have died with the node that wrote the entry."""
        is_alive = rung.planned == status.report.planned and wall_ms < rung.time_stamp + self._life_ms(status)
        return is_alive and not self._admission.holds(self._draft(status, rung).id, wall_ms)

    def _next_rung(self, status: Status, horizon_ms: int, wall_ms: int) -> Rung:
        report, held, remind_ms = status.report, status.rung, status.check.schedule.remind_ms
        if held is not None and ((next_ms := _reminder_ms(status, held)) is None or horizon_ms < next_ms):
            return held
        last_reminder_ms = horizon_ms - (horizon_ms - report.due_at) % remind_ms if remind_ms else 0
        time_stamp = report.due_at if held is None else last_reminder_ms
        life_ms = self._life_ms(status)
        step_ms = max(min(life_ms // 2, STEP_MS_MAX), 1)
        if horizon_ms - time_stamp > life_ms - step_ms:
            time_stamp = horizon_ms - (horizon_ms - time_stamp) % step_ms
        elif (
            held is None and (taken := self._store.get(report.id, wall_ms)) and taken.time_stamp < time_stamp
        ):
            time_stamp += 1  # a client has used or retracted the alarm's id beforehand
        planned = report.planned if held is None else held.planned
        return Rung(max(time_stamp, last_reminder_ms), planned, time_stamp, held is not None)

    def _draft(self, status: Status, rung: Rung) -> Draft:
        name, check, report = status.name, status.check, status.report
        if rung.time_stamp == report.due_at:
            return message_of(self.plan_of(status))
        return messages.later_alarm(name, check, report, rung.time_stamp, is_reminder=rung.is_reminder)

    def _life_ms(self, status: Status) -> int:
        ttl = status.check.attributes.get("ttl", "")
        return min(int(ttl) * 1000, self._ttl_ms) if ttl.isdecimal() else self._ttl_ms


def _reminder_ms(status: Status, rung: Rung) -> int | None:
    """Return when the reminder after `rung` is due, if any."""
    if not (remind_ms := status.check.schedule.remind_ms):
        return None
    return rung.until - (rung.until - status.report.due_at) % remind_ms + remind_ms


def _report_of(plan: Plan, previous: Report | None) -> Report:
    attributes = plan.attributes
    results = previous.results[1 - RESULTS_MAX :] if previous else []
    results.append((plan.planned, "failed" if FAILED_TAG in tags_in(attributes) else "ok"))
    series = attributes.get("series") or member(plan.name, plan.id.rpartition("~")[2][-32:])[1]
    return Report(plan.planned, plan.since, plan.gap, plan.due_at, plan.id, series, results)


def _is_ahead(time_ms: int, wall_ms: int) -> bool:
    """Whether no clock that nodes tolerate can have given this time."""
    return time_ms > wall_ms + 2 * FUTURE_MS_MAX


_FROM_THE_FUTURE: Final = "its last report is stamped in the future; set the clocks, and report again"
