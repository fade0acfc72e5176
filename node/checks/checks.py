"""Follow the entries and plans of checks, and ring. No I/O and no clock; the scheduler calls all of it."""

from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Iterator, Sequence
from heapq import merge
from itertools import takewhile
from math import inf
from typing import Final, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.protocol.table_messages import VALUE_BYTES_MAX, RegistryEntry
from cluster.registry.table import REPORT, RegistryTable, read_value
from node.admission import Admission, PostResult
from node.checks import messages
from node.checks.alert_schedule import Ringing
from node.checks.entries import CHECK, ENTRIES_MAX, PAUSE, RESULTS_MAX, RUNG, Check, Report, Rung
from node.checks.pauses import Pauses
from node.checks.schedule import Schedule
from node.plans import order
from node.plans.index import PlanIndex, Timers, names_under
from node.plans.plan import Draft, Plan, message_of
from storage import Store
from validator import FUTURE_MS_MAX, Record
from validator.series import ENDED_TAG, FAILED_TAG, MISSING_TAG, ending_of, is_notice, member, tags_in

State = Literal["up", "late", "failed", "paused"]

# The time until the next attempt, after the store has refused a record.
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
    last_alert: Rung | None
    paused_until: int
    fault: str


class Checks:
    """The checks of one node.

    Args:
        write: merges entries into `table`, floods and saves them, and passes them to `follow`.

    Attributes:
        due: when each defined check rings next.
        drafts: notices and recoveries that wait for `post`. A listener of the bus must not store them.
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
        self._full_ms = 0  # when the store last had no room for a draft
        self._names: list[str] = []  # of the defined checks, sorted

    def __len__(self) -> int:
        return len(self._names)

    # --- reading ----------------------------------------------------------------------------------------

    @property
    def version(self) -> object:
        """While this stays equal, only the time can change a `status`."""
        return self._table.hashes, self._index.version

    def definition(self, name: str) -> Check | None:
        return read_value(self._table.of_kind(CHECK).get(name), Check)

    def is_expected(self, name: str) -> bool:
        return name in self._table.of_kind(CHECK) or bool((plan := self._index.get(name)) and plan.expects)

    def was_ended(self, name: str) -> bool:
        return (entry := self._table.get(f"{CHECK}/{name}")) is not None and not entry.value

    def owns(self, plan: Plan) -> bool:
        """Whether the entries decide about this plan's alarm, so that the scheduler must not send it."""
        if not plan.expects or (entry := self._table.get(f"{CHECK}/{plan.name}")) is None:
            return False
        if entry.value:
            return self.definition(plan.name) is not None
        return not plan.raw or plan.planned <= entry.version or MISSING_TAG in tags_in(plan.attributes)

    def status(self, name: str, wall_ms: int) -> Status | None:
        """Also for an alarm that has no definition."""
        if (check := self.definition(name)) is not None:
            report = self._report(name, check)
            rung = self._rung(name, report, wall_ms)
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
        paused_ms = min((pause.since for pause in pauses), default=inf)
        failures = takewhile(lambda result: result[1] == "failed", reversed(status.report.results))
        return status.last_alert is not None or any(time_ms < paused_ms for time_ms, _ in failures)

    def _report(self, name: str, check: Check) -> Report:
        """A definition counts as a report if the one that was written with it has not arrived."""
        if (report := read_value(self._table.of_kind(REPORT).get(name), Report)) is not None:
            return report
        at = self._table.of_kind(CHECK)[name].version
        return Report(at, at, 0, check.schedule.due_ms(at), *member(name, messages.token_of(at, name)), [])

    def _rung(self, name: str, report: Report, wall_ms: int) -> Rung | None:
        """It may be that of a later report, which has not arrived. One from a wrong clock must not count."""
        rung = read_value(self._table.of_kind(RUNG).get(name), Rung)
        if rung is None or _is_ahead(rung.until, wall_ms):
            return None
        return rung if rung.planned >= report.planned and rung.until >= report.due_at else None

    # --- changes ----------------------------------------------------------------------------------------

    def has_room(self, name: str) -> bool:
        return len(self) < ENTRIES_MAX or self._table.get(f"{CHECK}/{name}") is not None

    def define(self, plan: Plan, check: Check, wall_ms: int) -> str:
        """Write the definition if it differs, with the report of `plan`. Return a warning, if any.

        Its version is the time of that report, so an old plan cannot undo a later edit or retraction.
        """
        name, warning = plan.name, ""
        if not self.has_room(name):
            return f"the cluster has {ENTRIES_MAX} checks, so this alarm rings only once; retract some checks"
        if len(msgspec.json.encode(check)) > VALUE_BYTES_MAX:
            check = replace(check, raw=check.raw[:CUT_CHARS], back=check.back[:CUT_CHARS])
            warning = f"the texts are long, so the alarm may have only their first {CUT_CHARS} characters"
        if check != self.definition(name):
            defined = self._table.edit(f"{CHECK}/{name}", check, plan.planned)
            self._write([*self._newer_report(plan, wall_ms), defined])
        return warning

    def take_over(self, plan: Plan, wall_ms: int) -> bool:
        """Define the check of an alarm that the scheduler cannot send. Return whether `owns` now holds."""
        if plan.expects and (status := self.status(plan.name, wall_ms)):
            self.define(plan, status.check, wall_ms)
        return self.owns(plan)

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
        return [entries[-1].key]

    def resume(self, name: str, wall_ms: int) -> list[str]:
        """Return the keys of the pauses that were ended."""
        self._write(entries := self.pauses.to_resume(name, wall_ms))
        return [entry.key for entry in entries]

    # --- following --------------------------------------------------------------------------------------

    def follow(self, keys: Iterable[str], wall_ms: int) -> list[str]:
        """Take the keys of the entries that were loaded or have changed. Return whose reports have."""
        names: dict[str, bool] = {}
        for kind, _, name in (key.partition("/") for key in keys):
            if kind == PAUSE and name.endswith("/"):
                names = dict.fromkeys(self.names(name, ""), False) | names
            elif kind in (CHECK, REPORT, RUNG, PAUSE):
                names[name] = names.get(name, False) or kind in (CHECK, REPORT)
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
        return [name for name, has_reported in names.items() if has_reported]

    def note_plan(self, plan: Plan, wall_ms: int) -> None:
        """Every node derives the same entry, so it is merged without being flooded."""
        if plan.expects and plan.name in self._table.of_kind(CHECK):
            for entry in self._newer_report(plan, wall_ms):
                self._table.merge(entry, bounded=False)
                self._set_timer(plan.name, wall_ms)

    def plan_for(self, value: Record, status: Status, wall_ms: int) -> Plan | None:
        """Return the plan for a value that is a report, and queue the recovery if one is due."""
        name, check, at = status.name, status.check, value.time_stamp
        if not check.schedule.values or ending_of(value):
            return None
        if is_notice(value):
            self.warn(value, f"this is no report of {name}, because it has a tag that nodes give to notices")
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

    def may_post(self, wall_ms: int) -> bool:
        return bool(self.drafts) and not 0 <= wall_ms - self._full_ms < RETRY_MS

    def post(self, wall_ms: int) -> None:
        """Store the drafts, or keep them until the store has room."""
        while self.may_post(wall_ms):
            draft = self.drafts[0]
            if ENDED_TAG in draft.label and wall_ms - draft.time_stamp > self._ttl_ms // 2:
                draft = draft._replace(time_stamp=wall_ms)  # a recovery keeps its rank, and may expire
            if self._admission.store_own(*draft, wall_ms).result is PostResult.FULL:
                self._full_ms = wall_ms
                return
            del self.drafts[0]

    def ring(self, horizon_ms: int, wall_ms: int, count_max: int) -> list[PostResult]:
        """Store what is due by `horizon_ms`, and return the results."""
        results, entries = list[PostResult](), list[RegistryEntry]()
        while len(results) < count_max and (first := self.due.first()) and first[0] <= horizon_ms:
            name = first[1]
            if plan := self._index.get(name):  # it was ignored if the clock was far behind when it came
                self.note_plan(plan, wall_ms)
            if (status := self.status(name, wall_ms)) is None:
                self.due.clear(name)
                continue
            ringing = self._ringing(status)
            at_ms = max(ringing.settled_ms(horizon_ms, wall_ms), status.report.due_at, status.paused_until)
            if at_ms > horizon_ms:
                self.due.set(name, at_ms)
                continue
            self.due.set(name, wall_ms + RETRY_MS)
            rung = self._avoid_taken_id(status.report, ringing.rung_at(horizon_ms), wall_ms)
            results.append(result := self._admission.store_own(*self._draft(status, rung), wall_ms).result)
            if result not in (PostResult.FULL, PostResult.REFUSED) and rung != status.last_alert:
                entries.append(self._table.edit(f"{RUNG}/{name}", rung, rung.until))
            elif result is not PostResult.FULL:
                self._set_timer(name, wall_ms, not_before_ms=wall_ms + RETRY_MS)
        if entries:
            self._write(entries)
        return results

    def _ringing(self, status: Status) -> Ringing:
        return Ringing(status.check, status.report, status.last_alert, self._ttl_ms)

    def _set_timer(self, name: str, wall_ms: int, not_before_ms: int = 0) -> None:
        if (status := self.status(name, wall_ms)) is None or (
            at_ms := self._next_ms(status, wall_ms)
        ) is None:
            self.due.clear(name)
        else:
            self.due.set(name, max(at_ms, status.paused_until, not_before_ms))

    def _next_ms(self, status: Status, wall_ms: int) -> int | None:
        """Entries overtake records, so the last record may have died with the node that wrote the entry."""
        ringing, rung = self._ringing(status), status.last_alert
        if not rung or rung.planned != status.report.planned or wall_ms >= rung.time_stamp + ringing.life_ms:
            return ringing.next_ms
        is_held = self._admission.holds(self._draft(status, rung).id, wall_ms)
        return ringing.next_ms if is_held else rung.time_stamp

    def _avoid_taken_id(self, report: Report, rung: Rung, wall_ms: int) -> Rung:
        """A client may have used or retracted the alarm's id beforehand. Another stamp gives another id."""
        taken = self._store.get(report.id, wall_ms) if rung.time_stamp == report.due_at else None
        if taken is None or taken.time_stamp >= report.due_at:
            return rung
        return replace(rung, until=max(rung.until, report.due_at + 1), time_stamp=report.due_at + 1)

    def _draft(self, status: Status, rung: Rung) -> Draft:
        name, check, plan = status.name, status.check, self._index.get(status.name)
        if plan is not None and not plan.id and status.report.planned < plan.planned < rung.time_stamp - 1:
            # An earlier release has taken a value or a cancel, and would withdraw an alarm that ranks before.
            status = status._replace(report=replace(status.report, planned=plan.planned + 1))
        if rung.time_stamp == status.report.due_at:
            return message_of(self.plan_of(status))
        return messages.later_alarm(name, check, status.report, rung.time_stamp, is_reminder=rung.is_reminder)


def _report_of(plan: Plan, previous: Report | None) -> Report:
    attributes = plan.attributes
    results = previous.results[1 - RESULTS_MAX :] if previous else []
    results.append((plan.planned, "failed" if FAILED_TAG in tags_in(attributes) else "ok"))
    series = attributes.get("series") or member(plan.name, plan.id.rpartition("~")[2][-32:])[1]
    return Report(plan.planned, plan.since, plan.gap, plan.due_at, plan.id, series, results)


def _is_ahead(time_ms: int, wall_ms: int) -> bool:
    """Whether no clock that nodes tolerate can have given this time."""
    return time_ms > wall_ms + 2 * FUTURE_MS_MAX


_FROM_THE_FUTURE: Final = (
    "its last report is stamped in the future; set the clocks, retract it, and report again"
)
