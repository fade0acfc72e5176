"""What a check does when a wrong clock has stamped its last report (`validator.stored_time`).

The report's outcome holds, but its time does not. So the check is read as if the report had come when this
node noticed that: it is up, and rings one period later. No entry is written for that. It applies to a report

- that is stamped in the future. The clock was ahead then, or is behind now.
- whose alarm has rung before its due time. Some node has seen it in the future.
- that has replaced one from the future, if the clock has then skipped to that one's time. It was behind.

Nodes notice at different times. The first to ring writes `rung` for the stored report, and the others follow
that entry.

The next report takes the place of one from the future, although its time is earlier. `History.replaced` then
remembers the reports that it has replaced, because their plans still reach other nodes when their time comes.

Say that a job reported at 12:00, and the clocks then fall back to 09:00. That report now seems to come from
the future, so the job's next report replaces it. If the clocks are then corrected to 12:30, the check's
period counts from 12:30. If the node has restarted, it counts from 12:00, the time of the replaced report.

After a restart, the time that the node has run with a report from the future counts towards the period. The
time between two runs does not, because it looks the same as a clock that was behind and has been set.

One limit remains. A report that is stamped an hour behind makes its check late an hour too soon once the
clock is corrected, unless it has replaced one from the future. A destination that was added after that early
due time gets only the reminders, not the alarm.
"""

from typing import Annotated, Final, NamedTuple

from msgspec import Meta, Struct
from msgspec.structs import replace

from cluster.registry.table import RegistryTable, read_value
from node.apps.alerts.checks import messages
from node.apps.alerts.checks.entries import LAST_ALERT, LastAlert, Report, StoredCheck
from node.apps.alerts.checks.reports import Reports
from node.apps.alerts.plans.plan import StoredPlan
from validator.series import value_id
from validator.stored_time import is_from_the_future

FAULT: Final = (
    "a wrong clock has put its last report in the future or the past,"
    " so its period counts from when that was noticed"
)

# Nodes that notice within one step make the same alarm. Otherwise `rung` has a step to reach them.
_STEP_MS: Final = 10_000


class _Noticed(NamedTuple):
    """The stored time of a report, and the time that counts instead. `saved_ms` has moved that back."""

    planned: int
    at_ms: int
    saved_ms: int = 0


class Wait(Struct, frozen=True):
    """The stored time of a report, and for how long this node has run while that lay in the future."""

    planned: int
    ms: Annotated[int, Meta(ge=0, le=10**11)]  # three years; more could overflow a date


class FutureReports:
    """Remembers when this node noticed each wrongly stamped report, also after the clock has reached it.

    Attributes:
        waits: by name, for the reports in the future whose alarm has not rung. Set it to that of the last
            run before checks are loaded.
    """

    def __init__(self, table: RegistryTable, reports: Reports) -> None:
        self.waits: dict[str, Wait] = {}
        self._table = table
        self._reports = reports
        self._noticed: dict[str, _Noticed] = {}

    def discard(self, name: str) -> None:
        self._noticed.pop(name, None)

    def includes(self, name: str, stored: Report, wall_ms: int) -> bool:
        """Return whether the time of the check's stored report does not count."""
        noticed = self._noticed.get(name)
        if noticed and noticed.planned == stored.planned and not is_from_the_future(noticed.at_ms, wall_ms):
            return True
        if is_from_the_future(stored.planned, wall_ms) or self._has_rung_early(name, stored):
            wait = self._wait(name, stored.planned)
            saved_ms = wait.ms if wait else 0
            self._notice(name, stored, wall_ms - saved_ms, saved_ms)
            return True
        self.discard(name)
        return False

    def count_wait(self, elapsed_ms: int, wall_ms: int) -> None:
        """Replace `waits`, after so much monotonic time since the last call. A new wait begins now."""
        waits: dict[str, Wait] = {}
        for name, (planned, *_) in self._noticed.items():
            if is_from_the_future(planned, wall_ms) and self._alert(name, planned) is None:
                wait = self._wait(name, planned)
                waits[name] = Wait(planned, wait.ms + elapsed_ms if wait else 0)
        self.waits = waits

    def note_jump(self, name: str, stored: Report, from_ms: int, wall_ms: int) -> None:
        """Judge the stored report anew, after the clock has jumped from `from_ms`."""
        if not is_from_the_future(stored.planned, wall_ms):
            if is_from_the_future(stored.planned, from_ms):
                self.discard(name)  # The report was right, and the clock was behind.
        elif wall_ms > from_ms and self.includes(name, stored, wall_ms):
            # The skipped time is no part of the period. It is rounded up to a step.
            moved_ms = self._noticed[name].at_ms + wall_ms - from_ms + _STEP_MS - 1
            self._notice(name, stored, min(moved_ms, wall_ms), self._noticed[name].saved_ms)
        if self._last_replaced_ms(name, stored, wall_ms) > from_ms:
            self._notice(name, stored, wall_ms)

    def note_entry(self, name: str, stored: Report, wall_ms: int) -> None:
        """Judge a report from the disk or from a peer. It counts as no older than those it has replaced."""
        replaced_ms = self._last_replaced_ms(name, stored, wall_ms)
        if replaced_ms and not self.includes(name, stored, wall_ms):
            self._notice(name, stored, replaced_ms)

    def is_newer(self, plan: StoredPlan, stored: Report, wall_ms: int) -> bool:
        """Return whether the report in a plan came after the stored one."""
        if not self.includes(plan.name, stored, wall_ms):
            return plan.planned > stored.planned
        # Reports that follow each other in time share `since`, also those that the history has forgotten.
        began_ahead = stored.since > self._noticed[plan.name].at_ms + _STEP_MS
        if began_ahead and plan.since == stored.since and plan.planned < stored.planned:
            return False
        known_ms = [stored.planned, *self._reports.history(plan.name).times_after(0)]
        if plan.planned in known_ms:
            return False
        return plan.planned > max((at for at in known_ms if at <= wall_ms), default=0)

    def replaced_by(self, plan: StoredPlan, stored: Report, wall_ms: int) -> list[int]:
        """Return the times for `History.replaced`, if the report in this plan is to be the newest."""
        if not self.includes(plan.name, stored, wall_ms):
            return []
        after_ms = max(plan.planned, wall_ms)
        times_ms = self._reports.history(plan.name).times_after(after_ms)
        return [*times_ms, *(at for at in (stored.since, stored.planned) if at > after_ms)]

    def read(
        self, name: str, check: StoredCheck, stored: Report, alert: LastAlert | None, wall_ms: int
    ) -> tuple[Report, LastAlert | None]:
        """Return a report that this object `includes`, and its last alert, with times that count."""
        planned = self._noticed[name].at_ms
        if alert is None or alert.planned != stored.planned:
            alert = None
            schedule, saved_ms = check.schedule, self._noticed[name].saved_ms
            due_at = schedule.due_ms(planned + _STEP_MS)
            if schedule.cron and saved_ms:
                # The clock may be behind, so it takes two matches in the saved time to prove a missed run.
                second_due_at = schedule.due_ms(due_at - schedule.grace_ms)
                due_at = min(second_due_at, schedule.due_ms(planned + saved_ms + _STEP_MS))
        else:
            # The check has rung, and no report has come since. That holds by any clock.
            if is_from_the_future(alert.until, wall_ms):
                alert = replace(alert, until=planned, time_stamp=planned)
            due_at = alert.time_stamp
            planned = due_at - 1
        id, series = value_id(name, messages.id_suffix(planned, name))
        report = replace(stored, planned=planned, since=planned, gap=0, due_at=due_at, id=id, series=series)
        return report, alert

    def to_store(self, name: str, alert: LastAlert) -> LastAlert:
        """Return the alert with the time of the stored report, by which all nodes know it."""
        noticed = self._noticed.get(name)
        return alert if noticed is None else replace(alert, planned=noticed.planned)

    def _notice(self, name: str, stored: Report, at_ms: int, saved_ms: int = 0) -> None:
        self._noticed[name] = _Noticed(stored.planned, at_ms - at_ms % _STEP_MS, saved_ms)

    def _wait(self, name: str, planned: int) -> Wait | None:
        wait = self.waits.get(name)
        return wait if wait and wait.planned == planned else None

    def _alert(self, name: str, planned: int) -> LastAlert | None:
        alert = read_value(self._table.of_kind(LAST_ALERT).get(name), LastAlert)
        return alert if alert and alert.planned == planned else None

    def _has_rung_early(self, name: str, stored: Report) -> bool:
        alert = self._alert(name, stored.planned)
        # A new schedule can also put the due time after the alarm.
        return alert is not None and alert.until < stored.due_at and not stored.stated

    def _last_replaced_ms(self, name: str, stored: Report, wall_ms: int) -> int:
        """Return the last time that has passed of a later report which the stored one has replaced, or 0."""
        replaced_ms = self._reports.history(name).replaced
        return max((at for at in replaced_ms if stored.planned < at <= wall_ms), default=0)
