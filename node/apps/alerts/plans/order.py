"""Which plan of a name counts, what becomes of it, and which alarms it proves false."""

from msgspec.structs import replace

from node.apps.alerts.plans.plan import StoredPlan
from validator import Record
from validator.series import ending_of, has_series, is_planned


def outranks(new: StoredPlan, old: StoredPlan) -> bool:
    """Return whether `new` takes the place of `old`, of the same name. The order is total.

    The later `planned` wins. At equal times an empty plan wins, because it is what became of the other one
    when that was sent or retracted. The due time and the text only break the remaining ties.
    """
    if new.planned != old.planned:
        return new.planned > old.planned
    return (not new.raw, new.due_at, new.text) > (not old.raw, old.due_at, old.text)


def replaces_plans(record: Record) -> bool:
    """Return whether this record ends the older plans of its name.

    A new value in the series does, and so do a delete and the message of a plan. A clear only dismisses a
    notification, so an alarm stays set. A plain record whose id is the name leaves the plan alone too.
    """
    return is_planned(record) or (has_series(record) and ending_of(record) != "clear")


def continuity(previous: StoredPlan | None, planned: int) -> tuple[int, int]:
    """Return `since` and `gap` for a post at `planned`.

    A post that comes before the waiting plan is due continues its run of punctual posts: `since` stays, and
    `gap` grows to the longest pause so far. If the post is late, or no plan is waiting, a new run starts with
    it.
    """
    if previous is None or not previous.raw or not previous.planned <= planned < previous.due_at:
        return planned, 0
    return previous.since, max(previous.gap, planned - previous.planned)


def replaced(name: str, previous: StoredPlan | None, planned: int) -> StoredPlan:
    """Return the empty plan that a cancel or a value at `planned` leaves."""
    return StoredPlan(name, planned, *continuity(previous, planned))


def retracted(plan: StoredPlan) -> StoredPlan:
    """Return the empty plan that is left when the message is retracted before it was sent."""
    return StoredPlan(plan.name, plan.planned, plan.since, plan.gap)


def sent(plan: StoredPlan) -> StoredPlan:
    """Return the empty plan that is left when the message is sent. It keeps the id and the due time."""
    return replace(plan, raw="", label="")


def disproves(newer: StoredPlan, planned: int, due_at: int) -> bool:
    """Return whether `newer` proves that the plan from `planned` was replaced before `due_at`.

    If that plan is older than the run that `newer` sums up, the post at `since` followed it. If it lies
    within the run, another post followed within `gap`. In both cases, so did `newer` itself.
    """
    next_post_by = min(newer.planned, max(newer.since, planned + newer.gap))
    return planned < newer.planned and next_post_by < due_at
