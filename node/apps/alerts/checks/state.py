"""The state of a check, which follows from its entries and the time."""

from typing import Final, Literal, NamedTuple

from node.apps.alerts.checks.entries import HeldFailure, LastAlert, Report, StoredCheck
from node.apps.alerts.checks.history import Streak
from validator.stored_time import is_from_the_future

State = Literal["up", "late", "failed", "paused"]

_FROM_THE_FUTURE: Final = "its last report is stamped in the future, so it cannot ring"


class KnownCheck(NamedTuple):
    """What is known of one check.

    Attributes:
        last_alert: None until the alarm of this report is stored.
        paused_until: 0 if it is not paused.
        fault: what is wrong with the time of its last report, if anything.
        open_alert: "late" or "failed" if that is its state, or would be without a pause.
        held: its newest report is a failure that a pause has held back, and that is not posted yet.
        streak: its failures since the last success.
        alerted_until: the time of the last alert of any report, if the last one is a failure; else 0.
    """

    name: str
    state: State
    check: StoredCheck
    report: Report
    last_alert: LastAlert | None
    paused_until: int
    fault: str
    open_alert: Literal["late", "failed"] | None
    held: HeldFailure | None = None
    streak: Streak = Streak()
    alerted_until: int = 0


def state_of(
    report: Report, last_alert: LastAlert | None, paused_until: int, wall_ms: int, lead_ms: int = 0
) -> State:
    """Return the first state that applies.

    An alarm waits for the slowest linked clock, which is `lead_ms` behind this one. So does the state.
    """
    if paused_until:
        return "paused"
    if report.due_at <= wall_ms - lead_ms:
        return "late"
    if last_alert is not None:
        # A node whose clock is ahead of this one has fired already.
        return "late"
    if report.makes_failed:
        return "failed"
    if is_from_the_future(report.planned, wall_ms):
        # An undefined check stays silent until its time, so it must not look healthy.
        return "failed"
    return "up"


def status_of(
    name: str,
    check: StoredCheck,
    report: Report,
    last_alert: LastAlert | None,
    paused_until: int,
    wall_ms: int,
    lead_ms: int = 0,
) -> KnownCheck:
    """Return the status that follows from these entries."""
    state = state_of(report, last_alert, paused_until, wall_ms, lead_ms)
    fault = _FROM_THE_FUTURE if is_from_the_future(report.planned, wall_ms) else ""
    unpaused = state_of(report, last_alert, 0, wall_ms, lead_ms)
    open_alert = unpaused if unpaused in ("late", "failed") else None
    return KnownCheck(name, state, check, report, last_alert, paused_until, fault, open_alert)
