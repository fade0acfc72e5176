"""The values of the registry's entries for checks."""

from typing import Final, Literal

from msgspec import Struct

from cluster.registry.machines import TimeMs
from node.checks.schedule import Schedule
from node.plans.plan import Plan
from validator.series import FAILED_TAG, member, tags_in

# The kinds of entries. That of reports is in `cluster.registry.table`, which does not flood them.
CHECK: Final = "check"
HELD: Final = "held"
LAST_ALERT: Final = "rung"
PAUSE: Final = "pause"

RESULTS_MAX: Final = 10


class Check(Struct, frozen=True):
    """The definition of a check. `raw` and `attributes` are its alarm's, and `back` is its recovery."""

    schedule: Schedule
    raw: str
    back: str
    attributes: dict[str, str]


class Report(Struct, frozen=True):
    """The times of the newest plan, and the id and the attribute `series` of its alarm.

    `results` has the time and the outcome of the last reports, with the newest last.
    """

    planned: TimeMs
    since: TimeMs
    gap: TimeMs
    due_at: TimeMs
    id: str
    series: str
    results: list[tuple[TimeMs, Literal["ok", "failed"]]]

    @property
    def has_failed(self) -> bool:
        return bool(self.results) and self.results[-1][1] == "failed"


class LastAlert(Struct, frozen=True):
    """The last alarm or reminder that was stored because the report at `planned` had no successor in time.

    It stands for all reminders up to `until`, so that an outage ends with one alert.
    """

    until: TimeMs
    planned: TimeMs
    time_stamp: TimeMs
    is_reminder: bool


class HeldFailure(Struct, frozen=True):
    """Says that the report at `planned` is a failure that came during a pause.

    `follows_alert`: an alarm was posted since the last success, so a recovery is due in any case.
    """

    planned: TimeMs
    follows_alert: bool


class Pause(Struct, frozen=True):
    """`renewed` is when `until` was written, if that was after `since`."""

    since: TimeMs
    until: TimeMs
    renewed: TimeMs = 0


def report_of(plan: Plan, previous: Report | None) -> Report:
    """Return the report in a plan. Its result is added to those of the previous report."""
    attributes = plan.attributes
    results = [] if previous is None else list(previous.results)
    results.append((plan.planned, "failed" if FAILED_TAG in tags_in(attributes) else "ok"))
    series = attributes.get("series")
    if not series:
        # A plan whose alarm is sent has lost its label, but the id still ends with the token.
        _, series = member(plan.name, plan.id.rpartition("~")[2][-32:])
    return Report(plan.planned, plan.since, plan.gap, plan.due_at, plan.id, series, results[-RESULTS_MAX:])
