"""Keep a check ringing that has a report, but no definition.

A check is *undefined* if its definition has not arrived yet, or was lost with a damaged registry. So are
those that a release before 0.17.0 took beyond the quota, and those in a data directory of 0.2.0.
It is shown with a guessed definition. Its alarm fires once, as a scheduled message does. It gets a definition
with its next report, or when the scheduler cannot send that alarm.

A node that lacks the definition fires the plan of a defined check in this way too. So the alert of a node
that has it must be the same record, or one that the other does not take for false.
"""

from collections.abc import Callable, Iterator

from msgspec.structs import replace

from cluster.registry.table import RegistryTable, read_value
from node.apps.alerts.checks import messages
from node.apps.alerts.checks.entries import CHECK, LastAlert, Report, StoredCheck, report_of
from node.apps.alerts.checks.pauses import Pauses
from node.apps.alerts.checks.schedule import Schedule
from node.apps.alerts.checks.state import KnownCheck, status_of
from node.apps.alerts.plans.index import PlanIndex
from node.apps.alerts.plans.plan import StoredPlan
from validator.series import MISSING_TAG, tags_in


class UndefinedChecks:
    """The undefined checks in `index`. `define` is `Checks.define` for a guess."""

    def __init__(
        self,
        table: RegistryTable,
        index: PlanIndex,
        pauses: Pauses,
        define: Callable[[StoredPlan, StoredCheck, int], object],
    ) -> None:
        self._table = table
        self._index = index
        self._pauses = pauses
        self._define = define

    def includes(self, plan: StoredPlan) -> bool:
        """Return whether this plan is a report about which no entry decides."""
        if not plan.expects:
            return False
        entry = self._table.get(f"{CHECK}/{plan.name}")
        if entry is None:
            return True
        if entry.value:
            return read_value(entry, StoredCheck) is None
        # The check has ended. Only a later report counts, from a node that cannot know of that: a report
        # under a definition has the tag.
        is_later = bool(plan.raw) and plan.planned > entry.version
        return is_later and MISSING_TAG not in tags_in(plan.attributes)

    def names(self, prefix: str, after: str) -> Iterator[str]:
        """Yield the names that have a report but no definition, sorted. `status` may be None for some."""
        defined = self._table.of_kind(CHECK)
        for plan in self._index.under(prefix, after):
            if plan.expects and plan.name not in defined:
                yield plan.name

    def status(self, name: str, wall_ms: int) -> KnownCheck | None:
        """Return the undefined check of this name, or None if there is none."""
        plan = self._index.get(name)
        if plan is None or not self.includes(plan):
            return None
        last_alert = None
        if not plan.raw:  # A plan loses its text when its alarm is sent.
            last_alert = LastAlert(plan.due_at, plan.planned, plan.due_at, is_reminder=False)
        paused_until = self._pauses.until(name, wall_ms)
        return status_of(name, _guess_check(plan), report_of(plan, None), last_alert, paused_until, wall_ms)

    def take_over(self, plan: StoredPlan, wall_ms: int) -> None:
        """Define an undefined check whose alarm is paused or too old. Other plans are left alone.

        A plan can only fire at its due time. A check waits for the end of a pause, and is never too old.
        """
        if self.includes(plan):
            self._define(plan, _guess_check(plan), wall_ms)

    def awaits_take_over(self, plan: StoredPlan, wall_ms: int) -> bool:
        """Return whether this is the overdue alarm of an undefined check, which is kept however old it is."""
        return bool(plan.raw) and plan.due_at <= wall_ms and self.includes(plan)

    def stored_plan(self, status: KnownCheck) -> StoredPlan | None:
        """Return the plan of this report. It has the alarm's full text, which a definition may have cut."""
        plan = self._index.get(status.name)
        if plan is not None and plan.raw and plan.expects and plan.planned == status.report.planned:
            # A definition without a report may have moved the due time.
            return plan if not status.report.stated else None
        return None

    def rank_alert(self, status: KnownCheck, time_stamp: int) -> Report:
        """Return the report by which an alert with this time stamp must rank.

        A value or a cancel since the report may have left an empty plan under a check that is still defined.
        An alert that ranks before that plan would be retracted as false.
        """
        plan = self._index.get(status.name)
        if plan is not None and not plan.id and status.report.planned < plan.planned < time_stamp - 1:
            return replace(status.report, planned=plan.planned + 1)
        return status.report


def _guess_check(plan: StoredPlan) -> StoredCheck:
    within_ms = round(plan.due_at - plan.planned, -3)
    raw = plan.raw or messages.alarm_text(plan.name, within_ms)
    attributes = messages.own_attributes(plan.attributes)
    return StoredCheck(Schedule(within_ms), raw, messages.back_text(plan.name), attributes)
