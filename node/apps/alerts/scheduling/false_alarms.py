"""Find and retract false alarms: the messages of plans that a post had replaced before they were due.

A node that is cut off misses that post, and fires. Only proof retracts its message.
"""

from node.admission import Admission
from node.apps.alerts.checks.checks import Checks
from node.apps.alerts.plans import order
from node.apps.alerts.plans.index import PlanIndex
from node.apps.alerts.plans.plan import StoredPlan
from node.apps.alerts.scheduling.next_tick import NextTick
from node.apps.reading import if_readable
from node.apps.values.values import Values
from validator import Record
from validator.series import is_notice, is_planned, name_of, rank_of
from validator.stored_time import is_from_the_future


class FalseAlarms:
    """The stored false alarms, until they are retracted. `totals["withdrawn"]` counts those that were."""

    def __init__(
        self,
        index: PlanIndex,
        values: Values,
        checks: Checks,
        admission: Admission,
        next_tick: NextTick,
        totals: dict[str, int],
    ) -> None:
        self._index = index
        self._values = values
        self._checks = checks
        self._admission = admission
        self._next_tick = next_tick
        self._totals = totals
        self._queued: list[Record] = []  # A listener of the bus must not store, so they wait for the tick.

    def __len__(self) -> int:
        return len(self._queued)

    def is_false(self, record: Record, wall_ms: int) -> bool:
        """Return whether this is a message whose plan was surely replaced before it was due."""
        if not is_planned(record):
            return False
        planned = rank_of(record)[0]
        plans, post = self._evidence(record, wall_ms)
        # After a failover, two nodes may have planned the same message. The second plan is no renewal of the
        # first, so evidence with the message's own id does not count.
        for plan in plans:
            if plan.id != record.id and order.disproves(plan, planned, record.time_stamp):
                return True
        return post is not None and post.id != record.id and planned < rank_of(post)[0] < record.time_stamp

    def _evidence(self, message: Record, wall_ms: int) -> tuple[list[StoredPlan], Record | None]:
        """Return the plans, and the newest value or delete, that can disprove this message."""
        name = name_of(message)
        report = self._checks.last_plan(name, wall_ms)
        if report is None and self._checks.definition(name) is not None:
            return [], None  # The last report is from the future, and nothing has come since.
        plans = [plan for plan in self._index.evidence(name) if not is_from_the_future(plan.planned, wall_ms)]
        post = if_readable(self._values.last_in_series, name)
        if report is not None and is_notice(message):
            # Only a report disproves the alarm of a check. One after the newest is from a wrong clock.
            reports = [plan for plan in plans if plan.expects and plan.planned <= report.planned]
            return [*reports, report], None
        # No value disproves the alarm of a check, even if the definition has ended or not arrived. An alarm
        # that was planned without a definition has no tag.
        if is_notice(message) or self._is_last_report(name, rank_of(message)[0]):
            post = None
        return plans if report is None else [*plans, report], post

    def _is_last_report(self, name: str, planned: int) -> bool:
        plan = self._index.get(name)
        return plan is not None and plan.expects and plan.planned == planned

    def queue_if_false(self, record: Record, wall_ms: int) -> bool:
        """Queue a stored record for retraction if it is a false alarm. Return whether it is."""
        if not self.is_false(record, wall_ms):
            return False
        self._queued.append(record)
        self._next_tick.wake()
        return True

    def queue_disproved(self, name: str, wall_ms: int) -> None:
        """Queue the newest alarms and reminders of a check, as far back as its report disproves them."""
        for record in self._values.newest_messages(name):
            if not self.queue_if_false(record, wall_ms):
                return

    def retract_queued(self, wall_ms: int) -> None:
        while self._queued:
            self.retract(self._queued.pop(), wall_ms)

    def retract(self, message: Record, wall_ms: int) -> None:
        if self._admission.store_tombstone(message, wall_ms):
            self._totals["withdrawn"] += 1
