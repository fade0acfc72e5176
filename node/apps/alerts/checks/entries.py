"""The values of the registry's entries for checks."""

from typing import Final, Literal, NamedTuple

from msgspec import Struct

from cluster.registry.machines import TimeMs
from node.apps.alerts.checks.schedule import Schedule
from node.apps.alerts.plans.plan import StoredPlan
from validator.series import FAILED_TAG, tags_in, value_id

# The kinds of entries. That of reports is in `cluster.registry.table`, which does not flood them.
CHECK: Final = "check"
HELD: Final = "held"
LAST_ALERT: Final = "rung"
OUTPUT: Final = "output"
PAUSE: Final = "pause"

RESULTS_MAX: Final = 10

Outcome = Literal["ok", "failed"]


class Options(NamedTuple):
    """What a client states about the failures of a check. See `StoredCheck`."""

    failures: int = 0
    keep_output: bool = False


class GivenRun(NamedTuple):
    """What a client says about a run.

    Attributes:
        exit: an exit code or a signal's name. It counts only for a failure.
        is_id_reusable: later runs may have this id too, as with the `rid` of a ping.
        sender: see `node.inputs.run.sender_of`.
    """

    id: str = ""
    took_ms: int | None = None
    exit: int | str = ""
    is_id_reusable: bool = False
    sender: str = ""


NO_OPTIONS: Final = Options()
UNKNOWN_RUN: Final = GivenRun()


class StoredCheck(Struct, frozen=True):
    """The definition of a check. `raw` and `attributes` are its alarm's, and `back` is its recovery.

    Attributes:
        failures: it is failed after this many failures in a row. With 0, each failure is posted.
        keep_output: the end of its last failure's output is kept.
        stated: when its schedule was changed without a report, or 0.
        calendar_since: when its `cron` or `tz` was changed without a report, or 0.
    """

    schedule: Schedule
    raw: str
    back: str
    attributes: dict[str, str]
    failures: int = 0
    keep_output: bool = False
    stated: TimeMs = 0
    calendar_since: TimeMs = 0

    @property
    def options(self) -> Options:
        return Options(self.failures, self.keep_output)


class Report(Struct, frozen=True):
    """The times of the newest plan, and the id and the attribute `series` of its alarm.

    Attributes:
        results: the time and the outcome of the last reports, with the newest last.
        tolerated: the time of the last result, if that is a failure after which the check stays up.
        stated: the `StoredCheck.stated` from whose schedule `due_at` follows, if it is not that of the plan.
    """

    planned: TimeMs
    since: TimeMs
    gap: TimeMs
    due_at: TimeMs
    id: str
    series: str
    results: list[tuple[TimeMs, Outcome]]
    tolerated: TimeMs = 0
    stated: TimeMs = 0

    @property
    def has_failed(self) -> bool:
        return bool(self.results) and self.results[-1][1] == "failed"

    @property
    def makes_failed(self) -> bool:
        """Whether it is a failure that is not tolerated."""
        return self.has_failed and self.tolerated != self.results[-1][0]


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
    `is_retracted`: a client has retracted the output, so the failure is posted without its text.
    """

    planned: TimeMs
    follows_alert: bool
    is_retracted: bool = False


class StoredPause(Struct, frozen=True):
    """The times of a pause. `renewed` is when `until` was written, if that was after `since`."""

    since: TimeMs
    until: TimeMs
    renewed: TimeMs = 0


def outcome_of(plan: StoredPlan) -> Outcome:
    if plan.run is not None:
        return "ok" if plan.run.exit == 0 else "failed"
    return "failed" if FAILED_TAG in tags_in(plan.attributes) else "ok"


def report_of(plan: StoredPlan, previous: Report | None) -> Report:
    """Return the report in a plan. Its result is added to those of the previous report."""
    attributes = plan.attributes
    results = [] if previous is None else list(previous.results)
    results.append((plan.planned, outcome_of(plan)))
    series = attributes.get("series")
    if not series:
        # A plan whose alarm is sent has lost its label, but the id still ends with the token.
        _, series = value_id(plan.name, plan.id.rpartition("~")[2][-32:])
    return Report(
        planned=plan.planned,
        since=plan.since,
        gap=plan.gap,
        due_at=plan.due_at,
        id=plan.id,
        series=series,
        results=results[-RESULTS_MAX:],
    )
