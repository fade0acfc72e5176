"""The answers of `/v1/series`."""

import msgspec

from api.feeds.encodings import RecordView
from node.reach import Reach
from node.series.plan import Plan


class PlanView(msgspec.Struct, frozen=True):
    """A message that waits for its time. `id` is the id that it will have, and `planned` says when it was
    posted. With `expects`, it is the alarm for a missing report."""

    id: str
    due_at: int
    planned: int
    raw: str
    attributes: dict[str, str]
    expects: bool


class ScheduledView(PlanView, frozen=True, omit_defaults=True):
    """The answer to a message for later. `warning` says why it may be lost. If the client waited for other
    nodes, `reach` says how many hold the plan."""

    name: str
    warning: str = ""
    reach: Reach | None = None


class SeriesView(msgspec.Struct, frozen=True):
    """One name. `count` is the number of its values. `newest` is null if there is none, or if `ends: delete`
    came after it. `late_since` says when a report was due that has not come."""

    name: str
    count: int
    newest: RecordView | None
    plan: PlanView | None
    late_since: int | None


class SeriesPageView(msgspec.Struct, frozen=True):
    """Names in order. If there are `more`, send the last name as `after`."""

    series: list[SeriesView]
    more: bool


class HistoryView(msgspec.Struct, frozen=True, omit_defaults=True):
    """The values of one name, newest first. If there are `more`, send `next` as `before`."""

    records: list[RecordView]
    more: bool
    next: str = ""


class RetractedSeriesView(msgspec.Struct, frozen=True, omit_defaults=True):
    """`retracted` is the number of values that were retracted, and `cancelled` says whether a plan was. If
    the client waited for other nodes, `reach` says how many have taken over all of it."""

    name: str
    retracted: int
    cancelled: bool
    reach: Reach | None = None


def plan_view(plan: Plan) -> PlanView:
    return PlanView(plan.id, plan.due_at, plan.planned, plan.raw, plan.attributes, plan.expects)
