"""Derive the entry `report/NAME`: the newest report of a check, and its history.

The entry is flooded only if a store has no room for the plan (`Checks.publish_report`).

Otherwise a run travels in the plan of its report, and each node makes the same entry from that.
The comparison of the registries fills the gaps, and `Reports.follow` then makes the union.

An entry that 0.3.0 has stored has its runs only in `results`. So a result that is newer than the history
counts as a run, and an entry with a history is written one version higher, which wins the tie.
"""

from collections.abc import Sequence
from typing import Final

from msgspec import Struct, field
from msgspec.structs import asdict, replace

from cluster.protocol.table_messages import VALUE_BYTES_MAX, RegistryEntry
from cluster.registry.table import REPORT, RegistryTable, read_value
from node.apps.alerts.checks.entries import (
    CHECK,
    RESULTS_MAX,
    Outcome,
    Report,
    StoredCheck,
    outcome_of,
    report_of,
)
from node.apps.alerts.checks.history import History, ReportGap, StoredRun, joined
from node.apps.alerts.plans.plan import StoredPlan
from validator.stored_time import is_from_the_future

_EXITS: Final[dict[Outcome, int | str]] = {"ok": 0, "failed": ""}


class _WithHistory(Report, frozen=True):
    """The whole value. Most readers need only the `Report`, which is quicker to decode."""

    history: History = field(default_factory=History)


class _HistoryOutline(Struct):
    senders: dict[str, int] = {}
    late: list[ReportGap] = []


class _Outline(Struct):
    """The part of the value that tells whether the runs are worth decoding."""

    history: _HistoryOutline = field(default_factory=_HistoryOutline)


class Reports:
    """Makes the entries `report/NAME`. A method that returns an entry has not merged it."""

    def __init__(self, table: RegistryTable) -> None:
        self._table = table
        # By name, the entry as this node last saw it, to be joined with the one that replaces it.
        self._seen: dict[str, RegistryEntry] = {}

    def history(self, name: str) -> History:
        return _history_in(self._table.get(f"{REPORT}/{name}"))

    def history_for_row(self, name: str) -> History:
        """Return the late periods, and the rest of the history only if it has several senders.

        The status asks this for every check, and most of the time for decoding would go into the runs.
        """
        outline = read_value(self._table.get(f"{REPORT}/{name}"), _Outline) or _Outline()
        if len(outline.history.senders) > 1:
            return self.history(name)
        return History(late=outline.history.late)

    def with_newest(
        self,
        plan: StoredPlan,
        previous: Report | None,
        replaced: Sequence[int] = (),
        late: ReportGap | None = None,
    ) -> RegistryEntry:
        """Return the entry in which this plan is the newest report.

        Args:
            replaced: the times of the reports from the future that it has replaced.
            late: the period that it has ended.
        """
        run = _run_of(plan)
        added = History([run], replaced=list(replaced), late=[late] if late else [])
        added = added.with_senders({run: plan.sender})
        return self._entry(plan.name, report_of(plan, previous), self.history(plan.name), added)

    def with_earlier(self, plan: StoredPlan, newest: Report) -> RegistryEntry | None:
        """Return the entry with the run of a plan that has arrived late, or None if that changes nothing."""
        # A plan that has lost its text and has no note does not tell the outcome.
        if not plan.raw and plan.run is None:
            return None
        history = self.history(plan.name)
        run = _run_of(plan)
        if run in history.runs and (not plan.sender or run in history.sender_by_run()):
            return None
        added = History([run], replaced=[run.at] if run.at > newest.planned else [])
        added = added.with_senders({run: plan.sender})
        if joined(history, added, newest.planned) == history:
            return None
        entry = self._entry(plan.name, newest, history, added)
        if _history_in(entry) == history:
            return None  # There is no room for what the plan adds.
        return entry

    def as_stated(self, name: str, report: Report, check: StoredCheck) -> RegistryEntry:
        """Return the entry with the due time that a definition without a report gives to this one."""
        # The former `stated` may be from a clock that was ahead, and would then outrank this one.
        report = replace(report, stated=min(report.stated, max(check.stated - 1, 0)))
        return self._entry(name, report, self.history(name), History(), check)

    def merge(self, entry: RegistryEntry) -> None:
        """Merge an entry that was made here, without flooding it."""
        self._table.merge(entry, bounded=False)
        self._seen[entry.key] = entry

    def follow(self, name: str, wall_ms: int) -> None:
        """Mend the entry after a peer has replaced it, or the definition has changed."""
        key = f"{REPORT}/{name}"
        held = self._table.get(key)
        seen = self._seen.pop(key, None)
        report = read_value(held, Report)
        if held is None or report is None:
            return
        self._seen[key] = held
        is_replaced = seen is not None and seen != held
        if not is_replaced and _with_due_time(report, self._definition(name)) == report:
            return
        former = _history_in(seen)
        ahead_ms = former.times_after(max(report.planned, wall_ms))
        if ahead_ms and is_from_the_future(max(ahead_ms), wall_ms):
            former = replace(former, replaced=[*former.replaced, *ahead_ms])
        entry = self._entry(name, report, _history_in(held), former)
        # Past the quota, each node may keep another part of the history. They must not take turns.
        if _content(entry) != _content(held) and self._table.fits(key, len(entry.value)):
            self.merge(entry)

    def _entry(
        self, name: str, report: Report, held: History, added: History, check: StoredCheck | None = None
    ) -> RegistryEntry:
        """Return the entry with both histories.

        Past the quota of reports, it first loses the senders and late periods, and then the older runs.
        """
        check = check or self._definition(name)
        report = _with_due_time(report, check)
        history = joined(held, added, report.planned)
        entry = self._edit(name, report, history)
        if len(entry.value) <= VALUE_BYTES_MAX and self._table.fits(entry.key, len(entry.value)):
            return entry
        history = replace(history, senders={}, late=[])
        entry = self._edit(name, report, history)
        if self._table.fits(entry.key, len(entry.value)):
            return entry
        # The failures in a row are counted among the runs. Without them, the check would never ring.
        counted = 0 if check is None else min(history.streak.length, check.failures)
        runs = history.runs[-max(RESULTS_MAX, counted) :]
        return self._edit(name, report, replace(history, runs=runs, later=[]))

    def _edit(self, name: str, report: Report, history: History) -> RegistryEntry:
        results = report.results
        # After a clock was set back, `results` keeps the order of arrival (`FutureReports`).
        if results and max(results)[0] == report.planned:
            runs = [run for run in history.runs if run.at <= report.planned]
            results = [(run.at, _outcome(run)) for run in runs[-RESULTS_MAX:]] or results
        tolerated = 0
        if results and results[-1][1] == "failed" and not history.failed_since:
            tolerated = results[-1][0]
        fields = asdict(replace(report, results=results, tolerated=tolerated))
        value = _WithHistory(**fields, history=history)
        return self._table.edit(f"{REPORT}/{name}", value, report.planned + 1)

    def _definition(self, name: str) -> StoredCheck | None:
        return read_value(self._table.of_kind(CHECK).get(name), StoredCheck)


def _history_in(entry: RegistryEntry | None) -> History:
    """Return the history in an entry, with the results that only `results` has (the format of 0.3.0)."""
    if entry is None:
        return History()
    if not entry.value:
        return History(after=entry.version)
    report = read_value(entry, _WithHistory) or read_value(entry, Report)
    if report is None:
        return History()
    history = report.history if isinstance(report, _WithHistory) else History()
    known_ms = history.runs[-1].at if history.runs else 0
    if known_ms == report.planned:
        return history
    added = [
        StoredRun(at, _EXITS[outcome])
        for at, outcome in report.results
        if at > known_ms or at == report.planned
    ]
    return joined(history, History(added), report.planned)


def _content(entry: RegistryEntry) -> tuple[int, History]:
    """Return what a repair can change. The bytes may differ although this does not."""
    report = read_value(entry, Report)
    due_at = 0 if report is None else report.due_at
    return due_at, _history_in(entry)


def _with_due_time(report: Report, check: StoredCheck | None) -> Report:
    """Return the report with the due time of a schedule that was stated after it.

    A check that was late by then keeps its due time, because only a report ends an alarm.
    """
    if check is None or check.stated <= max(report.planned, report.stated):
        return report
    if report.due_at <= check.stated:
        return replace(report, stated=check.stated)
    due_at = check.schedule.due_ms(report.planned, check.calendar_since)
    return replace(report, due_at=due_at, stated=check.stated)


def _run_of(plan: StoredPlan) -> StoredRun:
    note = plan.run
    if note is None:
        return StoredRun(plan.planned, _EXITS[outcome_of(plan)])
    return StoredRun(plan.planned, note.exit, note.took, note.id, 1 if note.is_tolerated else 0)


def _outcome(run: StoredRun) -> Outcome:
    return "failed" if run.has_failed else "ok"
