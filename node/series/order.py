"""Which plan of a name counts, what becomes of it, and which alarms it proves false."""

from msgspec.structs import replace

from node.series.plan import Plan
from validator import Record
from validator.series import ending_of, is_member, is_planned


def outranks(new: Plan, old: Plan) -> bool:
    """A total order. At equal times an empty plan wins, as it is what became of the other."""
    if new.planned != old.planned:
        return new.planned > old.planned
    return (not new.raw, new.due_at, new.text) > (not old.raw, old.due_at, old.text)


def replaces_plans(record: Record) -> bool:
    """A value or a delete does. A clear does not, nor does a post whose id is the name."""
    return is_planned(record) or (is_member(record) and ending_of(record) != "clear")


def continuity(previous: Plan | None, planned: int) -> tuple[int, int]:
    """Return `since` and `gap` for a post at `planned`. Both begin anew unless it came in time."""
    if previous is None or not previous.raw or planned >= previous.due_at:
        return planned, 0
    return previous.since, max(previous.gap, planned - previous.planned)


def replaced(name: str, previous: Plan | None, planned: int) -> Plan:
    """Return the empty plan that a cancel or a value at `planned` leaves."""
    return Plan(name, planned, *continuity(previous, planned))


def retracted(plan: Plan) -> Plan:
    return Plan(plan.name, plan.planned, plan.since, plan.gap)


def sent(plan: Plan) -> Plan:
    return replace(plan, raw="", label="")


def disproves(newer: Plan, planned: int, due_at: int) -> bool:
    """Whether the plan from `planned` was surely replaced before it was due."""
    next_post_by = min(newer.planned, max(newer.since, planned + newer.gap))
    return planned < newer.planned and next_post_by < due_at
