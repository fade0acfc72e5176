"""When the alarm of a check fires, and its reminders. Both are *alerts*.

Every node decides for itself, and all make the same record. An alert fires when all of this holds:

1. It is due: the alarm at the due time of the newest report, a reminder at each whole interval after that.
2. No pause holds. What became due during a pause fires at its end.
3. That time has passed by the clock of this node and of every linked peer. The slowest is the *horizon*.
4. The node would have heard of a newer report by now (`alerts.plans.firing`, as for every plan).

`Alarms._next_alert_ms` is 1 and 2, and sets the timer of each check. `Alarms.fire_due` is 3, and the
scheduler calls it only while 4 holds. Neither a failure nor any other post brings an alarm forward. A node
may wait for one more ping to choose the same time stamp as its peers (`AlertSchedule.horizon_needed_ms`).

A failure that a pause has held back is due at the pause's end, and is posted under 3 and 4 as well. So
is the reminder of a failed check (`failures`).

A node that was cut off from the reports fires all the same, and that alarm is retracted when the proof
arrives. A report without a definition is not handled here: see `undefined`.
"""

from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import replace

from node.admission import Admission, PostResult
from node.apps.alerts.checks import failures, messages
from node.apps.alerts.checks.alert_schedule import AlertSchedule
from node.apps.alerts.checks.checks import Checks
from node.apps.alerts.checks.entries import HeldFailure, LastAlert, Report
from node.apps.alerts.checks.origins import Origins
from node.apps.alerts.checks.state import KnownCheck
from node.apps.alerts.plans.index import PlanIndex
from node.apps.alerts.plans.plan import RETRY_MS, Draft, StoredPlan, message_of
from node.apps.alerts.plans.timers import Timers
from node.apps.reading import if_readable
from storage import Store


class _Fired(NamedTuple):
    """The store's answer to a record, and the alert to write to the registry for it, if any."""

    result: PostResult
    alert: LastAlert | None = None


class Alarms:
    """Keeps a timer for each defined check, and fires those that are due.

    Attributes:
        due: when each check fires next. A report, an alert, a pause or a new definition moves its timer. A
            check that has fired and has no reminders has none.
    """

    def __init__(
        self, checks: Checks, index: PlanIndex, store: Store, admission: Admission, ttl_ms: int
    ) -> None:
        self.due = Timers()
        self.origins = Origins(admission)
        self._checks = checks
        self._index = index
        self._store = store
        self._admission = admission
        self._ttl_ms = ttl_ms

    # --- when -------------------------------------------------------------------------------------------

    def _next_alert_ms(self, status: KnownCheck, wall_ms: int) -> int | None:
        """Return when this check fires next, or None if it does not before its next report."""
        if status.held is not None and status.open_alert == "failed":
            return max(status.held.planned, status.paused_until)
        due_ms = self._schedule(status).next_ms
        reminder_ms = failures.next_reminder_ms(status)
        if reminder_ms is not None:
            due_ms = min(reminder_ms, status.report.due_at)
        if status.last_alert is not None and self._is_lost(status, status.last_alert, wall_ms):
            due_ms = status.last_alert.time_stamp
        if due_ms is None:
            return None
        return max(due_ms, status.paused_until)

    def _is_lost(self, status: KnownCheck, alert: LastAlert, wall_ms: int) -> bool:
        """Return whether the record of this alert should be in the store, but is not.

        Entries overtake records, so the record may have died with the node that wrote the entry.
        """
        if alert.planned != status.report.planned:
            return False  # It belongs to a report that has not arrived, so this node cannot make it.
        if wall_ms >= alert.time_stamp + self._schedule(status).life_ms:
            return False
        return not self._admission.holds(self._draft(status, alert).id, wall_ms)

    def fire_due(self, horizon_ms: int, wall_ms: int, count_max: int) -> list[PostResult]:
        """Store the alerts that are due by `horizon_ms`, and return the result for each."""
        results: list[PostResult] = []
        fired: dict[str, LastAlert] = {}
        while len(results) < count_max:
            name = self.due.first_due(horizon_ms)
            if name is None:
                break
            # A report that came while this node's clock was far behind was ignored then.
            self._note_indexed_plan(name, wall_ms)
            status = self._checks.status(name, wall_ms)
            if status is None:
                self.due.clear(name)
                continue
            outcome = self._fire_if_due(status, horizon_ms, wall_ms)
            if outcome is not None:
                results.append(outcome.result)
                if outcome.result is PostResult.FULL:
                    self._checks.unstored_alerts[name] = status.report.planned
                else:
                    self._checks.unstored_alerts.pop(name, None)
                if outcome.alert is not None:
                    fired[name] = outcome.alert
        if fired:
            self._checks.write_last_alerts(fired)
        return results

    def _fire_if_due(self, status: KnownCheck, horizon_ms: int, wall_ms: int) -> _Fired | None:
        """Store the record that this check posts next, or else move its timer and return None.

        The timer may be older than the status, so each kind of record has its time checked again.
        """
        if status.held is not None and status.open_alert == "failed":
            return self._post_held_failure(status, status.held, horizon_ms, wall_ms)
        reminder_ms = failures.next_reminder_ms(status)
        if reminder_ms is not None and reminder_ms < status.report.due_at:
            return self._remind_of_failure(status, reminder_ms, horizon_ms, wall_ms)
        return self._alert(status, horizon_ms, wall_ms)

    def _post_held_failure(
        self, status: KnownCheck, held: HeldFailure, horizon_ms: int, wall_ms: int
    ) -> _Fired | None:
        if status.paused_until:
            self.due.set(status.name, status.paused_until)
            return None
        if status.check.failures:  # No reminder is to follow at once.
            self._checks.write_last_alerts({status.name: failures.reminded(horizon_ms)})
        self.due.set(status.name, wall_ms + RETRY_MS)  # until the failure's entry moves the timer
        time_stamp = self._schedule(status).keep_alive(held.planned, horizon_ms)
        return _Fired(self._checks.held_failures.post(status, held, time_stamp, wall_ms, self.origins))

    def _remind_of_failure(
        self, status: KnownCheck, due_ms: int, horizon_ms: int, wall_ms: int
    ) -> _Fired | None:
        at_ms = max(due_ms, status.paused_until)
        if at_ms > horizon_ms:
            self.due.set(status.name, at_ms)
            return None
        latest_ms = failures.latest_reminder_ms(status, horizon_ms)
        time_stamp = self._schedule(status).keep_alive(latest_ms, horizon_ms)
        draft = messages.failure_reminder(status.name, status.check, status.report, status.streak, time_stamp)
        result = self._fire(status.name, draft, wall_ms)
        if result in (PostResult.FULL, PostResult.REFUSED):
            return _Fired(result)
        return _Fired(result, failures.reminded(time_stamp))

    def _alert(self, status: KnownCheck, horizon_ms: int, wall_ms: int) -> _Fired | None:
        """Store the alarm or a reminder of a late check."""
        schedule = self._schedule(status)
        needed_ms = schedule.horizon_needed_ms(horizon_ms, wall_ms)
        at_ms = max(status.report.due_at, status.paused_until, needed_ms)
        if at_ms > horizon_ms:
            self.due.set(status.name, at_ms)
            return None
        alert = self._avoid_taken_id(status.report, schedule.alert_at(horizon_ms), wall_ms)
        result = self._fire(
            status.name, self._draft(status, alert), wall_ms, is_copy=alert == status.last_alert
        )
        if result is PostResult.FULL:
            return _Fired(result)
        if result is PostResult.REFUSED or alert == status.last_alert:
            self._set_timer(status.name, wall_ms, not_before_ms=wall_ms + RETRY_MS)
            return _Fired(result)
        return _Fired(result, alert)

    # --- timers -----------------------------------------------------------------------------------------

    def reset(self, names: Iterable[str], wall_ms: int) -> None:
        """Set the timers of these names anew, after their entries have changed."""
        for name in names:
            if self._checks.definition(name) is None:
                self.due.clear(name)
                self._checks.unstored_alerts.pop(name, None)
            else:
                self._note_indexed_plan(name, wall_ms)
                self._set_timer(name, wall_ms)

    def note_report(self, plan: StoredPlan, wall_ms: int) -> None:
        """Take the plan as the newest report of its check, if it is that, and move the timer."""
        if self._checks.merge_report(plan, wall_ms):
            self._set_timer(plan.name, wall_ms)

    def _note_indexed_plan(self, name: str, wall_ms: int) -> None:
        plan = self._index.get(name)
        if plan is not None:
            self.note_report(plan, wall_ms)

    def _set_timer(self, name: str, wall_ms: int, not_before_ms: int = 0) -> None:
        status = self._checks.status(name, wall_ms)
        at_ms = None if status is None else self._next_alert_ms(status, wall_ms)
        if at_ms is None:
            self.due.clear(name)
        else:
            self.due.set(name, max(at_ms, not_before_ms))

    # --- the record -------------------------------------------------------------------------------------

    def _fire(self, name: str, draft: Draft, wall_ms: int, *, is_copy: bool = False) -> PostResult:
        """Store the record of an alert. The timer is set for a retry, until the alert's entry moves it.

        `is_copy` says that the alert was raised before, and this node only replaces its lost record.
        """
        self.due.set(name, wall_ms + RETRY_MS)
        if is_copy:
            return self._admission.store_own(*draft, wall_ms).result
        return self.origins.raise_alert(draft, wall_ms)

    def _schedule(self, status: KnownCheck) -> AlertSchedule:
        return AlertSchedule(status.check, status.report, status.last_alert, self._ttl_ms)

    def _avoid_taken_id(self, report: Report, alert: LastAlert, wall_ms: int) -> LastAlert:
        """Return the alert a millisecond later, which gives it another id, if a client has used up its id."""
        if alert.time_stamp != report.due_at:
            return alert
        holder = if_readable(self._store.get, report.id, wall_ms)
        if holder is None and not self._admission.holds(report.id, wall_ms):
            return alert
        if holder is not None and holder.time_stamp >= report.due_at:
            return alert
        return replace(alert, until=max(alert.until, report.due_at + 1), time_stamp=report.due_at + 1)

    def _draft(self, status: KnownCheck, alert: LastAlert) -> Draft:
        report = self._checks.undefined.rank_alert(status, alert.time_stamp)
        if alert.time_stamp == report.due_at:
            return message_of(self._checks.plan_of(status._replace(report=report)))
        return messages.later_alarm(
            status.name, status.check, report, alert.time_stamp, is_reminder=alert.is_reminder
        )
