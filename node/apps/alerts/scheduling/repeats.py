"""Recognise a request that a client repeats, by the id of its record or by the id of its run.

Dayfly's clients give each run an id of its own, so a report with a known id is a repeat at any time. But a
script may send one `rid` with all its pings. So that id names one run only for `RETRY_WINDOW_MS`, and even
then a success puts off the alarm.
"""

from collections.abc import Callable

from node.admission import Admission, PostedRecord, Submission
from node.apps.alerts.checks.entries import GivenRun
from node.apps.alerts.checks.history import RETRY_WINDOW_MS, dated_ids, short_id
from node.apps.alerts.checks.state import KnownCheck
from node.apps.alerts.plans import order
from node.apps.alerts.plans.plan import LIFE_MS_MIN, StoredPlan
from node.apps.alerts.scheduling import plan_errors
from node.apps.alerts.scheduling.results import Scheduled
from node.apps.alerts.scheduling.scheduler import Scheduler
from node.apps.values.values import Values
from storage import Store
from validator.series import is_planned, name_of, rank_of


class Repeats:
    """Tells whether a request was carried out before, and returns its result again if so.

    Args:
        waiting_plan: returns the plan of a name whose message is still to be sent.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        store: Store,
        admission: Admission,
        values: Values,
        waiting_plan: Callable[[str], StoredPlan | None],
    ) -> None:
        self._scheduler = scheduler
        self._checks = scheduler.checks
        self._store = store
        self._admission = admission
        self._values = values
        self._waiting_plan = waiting_plan

    def of_record(
        self, name: str, posted: PostedRecord, report_id: str | None, failure: str, wall_ms: int
    ) -> Scheduled | Submission | None:
        """Return the result for a request that a client repeats, or None if it is to be carried out.

        A request is a repeat if the store has its message or its failure under the same id. Another record
        under that id is a conflict. A success leaves no record, so only `of_run` can tell its repeat.
        """
        if failure:
            return self._of_failure(name, report_id, failure, wall_ms)
        held = None if posted.id is None else self._store.get(posted.id, wall_ms)
        if held is None:
            return None
        is_same = held.raw == posted.raw and name_of(held) == name and is_planned(held)
        if not is_same or self._admission.floors.covers(held):
            return self._admission.refuse(plan_errors.ID_TAKEN)
        planned = rank_of(held)[0]
        plan = StoredPlan(
            name=name,
            planned=planned,
            since=planned,
            gap=0,
            due_at=held.time_stamp,
            id=held.id,
            raw=held.raw,
            label=held.label,
        )
        return Scheduled(plan, (held,))

    def _of_failure(
        self, name: str, id: str | None, failure: str, wall_ms: int
    ) -> Scheduled | Submission | None:
        held = None if id is None else self._store.get(id, wall_ms)
        if held is None:
            return None
        if held.raw != failure or name_of(held) != name or is_planned(held):
            return self._admission.refuse(plan_errors.ID_TAKEN)
        plan = self._waiting_plan(name)
        if plan is None or not plan.expects or plan.planned <= held.time_stamp:
            return None  # The failure has arrived without its plan.
        return Scheduled(plan, (held,))

    def with_dated_id(
        self, name: str, status: KnownCheck | None, run: GivenRun, failure: str, wall_ms: int
    ) -> GivenRun:
        """Return the run with an id that only its retries share, and with its run time.

        The client's id may name later runs too, so it gets the number of the present `RETRY_WINDOW_MS`, or of
        the one before if the run was first sent then. The start is looked up here, by the client's own id.
        """
        history = self._checks.reports.history(name)
        previous_id, id = dated_ids(run.id, wall_ms)
        earlier = history.find(short_id(previous_id), has_failed=bool(failure))
        earlier = earlier or history.find(short_id(previous_id), has_failed=not failure)
        if earlier is not None and wall_ms - earlier.at < RETRY_WINDOW_MS:
            id = previous_id
        known = history.find(short_id(id), has_failed=bool(failure))
        took_ms = run.took_ms
        if took_ms is None and status is not None:
            took_ms = self._checks.starts.took_ms(status, run.id, wall_ms) if known is None else known.took
        return run._replace(id=id, took_ms=took_ms)

    def is_known_run(self, name: str, run: GivenRun, *, has_failed: bool) -> bool:
        """Return whether the check's history has a run with this id and this outcome."""
        if not run.id:
            return False
        return self._checks.reports.history(name).find(short_id(run.id), has_failed=has_failed) is not None

    def _is_unposted(self, status: KnownCheck, run: GivenRun, wall_ms: int) -> bool:
        """Return whether this run is a failure that was just noted, but that the store has not taken."""
        last = self._checks.reports.history(status.name).runs[-1]
        if last.id != short_id(run.id) or not last.has_failed or last.is_tolerated:
            return False
        if status.paused_until or status.held is not None or wall_ms - last.at > LIFE_MS_MIN:
            return False
        newest = self._values.last_indexed(status.name)
        posted_ms = status.streak.since if status.check.failures else last.at
        return wall_ms - posted_ms <= LIFE_MS_MIN and (newest is None or newest.time_stamp < posted_ms - 1)

    def _replaces_known_run(self, status: KnownCheck, run: GivenRun, failure: str) -> bool:
        """Return whether a report with a reusable id is carried out although the history has that id.

        It may be a new run. If it is none, it still counts once, because it takes the place of the known one.
        """
        if failure:
            # If each failure is posted, `of_record` has told a repeat by its text.
            return not status.check.failures
        # A retry must not end the failure of a later run.
        return self._checks.reports.history(status.name).runs[-1].id == short_id(run.id)

    def of_run(
        self, status: KnownCheck | None, run: GivenRun, failure: str, wall_ms: int
    ) -> Scheduled | Submission | None:
        """Return the result for a run that the history has, or None if it is to be carried out.

        The newest plan is stored again, so that the client still waits for the disk.
        """
        if status is None or not self.is_known_run(status.name, run, has_failed=bool(failure)):
            return None
        if run.is_id_reusable and self._replaces_known_run(status, run, failure):
            return None
        if failure and self._is_unposted(status, run, wall_ms):
            return None
        plan = self._checks.plan_of(status)
        stored = self._scheduler.store(self._scheduler.index.get(status.name) or order.sent(plan), wall_ms)
        if stored.verdict is not None or stored.record is None:
            return stored
        return Scheduled(plan, (stored.record,))
