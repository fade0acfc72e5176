"""The answers of `/v1/series`."""

from typing import Literal

import msgspec

from api.feeds.encodings import RecordView
from node.apps.alerts.checks.state import KnownCheck, State
from node.apps.alerts.plans.plan import StoredPlan
from node.schema.reach import Reach
from node.schema.results import SeriesReceipt


class PlanView(msgspec.Struct, frozen=True):
    """A message that waits for its time. `id` is the id that it will have, and `planned` says when it was
    posted. With `expects`, it is the alarm for a missing report."""

    id: str
    due_at: int
    planned: int
    raw: str
    attributes: dict[str, str]
    expects: bool


class ResultView(msgspec.Struct, frozen=True):
    """One report of a check."""

    time_stamp: int
    result: Literal["ok", "failed"]


class CheckView(msgspec.Struct, frozen=True):
    """A name that must report in time. The next report is due at `due_at`: `within_ms` after `last_report`,
    or `grace_ms` after the next match of `cron` in the zone `tz` (UTC if empty). `remind_ms` is 0 without
    reminders. With `values`, each value of the name is a report. `results` has the last ten reports, oldest
    first. `fault` says what is wrong with the time of its last report, if anything. The check is failed after
    `failures` failures in a row, or with 0 after each."""

    name: str
    state: State
    last_report: int
    due_at: int
    within_ms: int
    cron: str
    grace_ms: int
    tz: str
    remind_ms: int
    values: bool
    results: list[ResultView]
    paused_until: int | None
    fault: str
    failures: int
    keep_output: bool
    failures_in_a_row: int


class ScheduledView(PlanView, frozen=True, omit_defaults=True):
    """The answer to a scheduled message. `warning` says why it may be lost or go unheard.
    If the client waited for other nodes, `reach` says how many hold the plan. Only the answer
    to a report has `check`."""

    name: str
    warning: str = ""
    reach: Reach | None = None
    check: CheckView | None = None


class SeriesView(msgspec.Struct, frozen=True):
    """One name. `count` is the number of its values. `newest` is null if there is none, or if `ends: delete`
    came after it. `late_since` says when a report was due that has not come. `check` is null if the name
    is no check."""

    name: str
    count: int
    newest: RecordView | None
    plan: PlanView | None
    late_since: int | None
    check: CheckView | None


class SeriesPageView(msgspec.Struct, frozen=True):
    """Names in order. If there are `more`, send the last name as `after`."""

    series: list[SeriesView]
    more: bool


class HistoryView(msgspec.Struct, frozen=True, omit_defaults=True):
    """The values of one name, newest first. If there are `more`, send `next` as `before`."""

    records: list[RecordView]
    more: bool
    next: str = ""


class RetractedSeriesView(SeriesReceipt, frozen=True, omit_defaults=True):
    """`retracted` is the number of values that were retracted, and `cancelled` says whether a plan or a
    check was. If the client waited for other nodes, `reach` says how many have taken over all of it.
    `unconfirmed` names the nodes that have not confirmed the end of a check. They learn of it when they
    link. `away` has those of them that are neither reached nor watched. `warning` says if values that
    this node did not hold may return."""


def check_view(status: KnownCheck) -> CheckView:
    return CheckView(
        name=status.name,
        state=status.state,
        last_report=status.report.planned,
        due_at=status.report.due_at,
        **msgspec.structs.asdict(status.check.schedule),
        results=[ResultView(*result) for result in status.report.results],
        paused_until=status.paused_until or None,
        fault=status.fault,
        **status.check.options._asdict(),
        failures_in_a_row=status.streak.length,
    )


def plan_view(plan: StoredPlan) -> PlanView:
    return PlanView(plan.id, plan.due_at, plan.planned, plan.raw, plan.attributes, plan.expects)
