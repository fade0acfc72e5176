"""The records that a check posts. Each follows from its arguments, so that all nodes make the same one."""

from collections.abc import Mapping
from hashlib import sha256

from node.apps.alerts.checks.entries import Report, StoredCheck
from node.apps.alerts.checks.history import Streak
from node.apps.alerts.plans.plan import Draft, StoredPlan
from node.inputs.duration import rough_duration_text
from node.inputs.run import failure_heading
from validator.label import join_label
from validator.series import (
    FAILED_TAG,
    MISSING_TAG,
    RECOVERED_TAG,
    REMINDER_TAG,
    tags_in,
    value_id,
)


def alarm_text(name: str, within_ms: int = 0) -> str:
    """Return the text of the alarm, for a check whose client has given none."""
    if within_ms:
        return f"{name} has not reported for {rough_duration_text(within_ms)}"
    return f"{name} has not reported"


def back_text(name: str) -> str:
    return f"{name} reports again"


def id_suffix(*parts: object) -> str:
    """Return the end of an id, which is the same for the same parts."""
    return sha256(" ".join(map(str, parts)).encode(errors="replace")).hexdigest()[:16]


def tagged(attributes: Mapping[str, str], *tags: str) -> dict[str, str]:
    """Return the attributes with those of these tags added that they lack."""
    held = tags_in(attributes)
    return {**attributes, "tags": ",".join([*held, *(tag for tag in tags if tag not in held)])}


def own_attributes(attributes: Mapping[str, str]) -> dict[str, str]:
    """Return the attributes of an alarm without those that differ from one report to the next."""
    kept = {name: value for name, value in attributes.items() if name not in ("planned", "series", "tags")}
    tags = ",".join(tag for tag in tags_in(attributes) if tag not in (MISSING_TAG, FAILED_TAG))
    if tags:
        kept["tags"] = tags
    return kept


def plan_of(name: str, check: StoredCheck, report: Report) -> StoredPlan:
    """Return the plan that the report was made from, if the definition has not changed since."""
    label = _label(check, report, report.series)
    return StoredPlan(
        name=name,
        planned=report.planned,
        since=report.since,
        gap=report.gap,
        due_at=report.due_at,
        id=report.id,
        raw=check.raw,
        label=label,
        expects=True,
    )


def later_alarm(
    name: str, check: StoredCheck, report: Report, time_stamp: int, *, is_reminder: bool
) -> Draft:
    """Return a reminder, or the alarm with a time stamp after its due time."""
    id, series = value_id(name, id_suffix(report.id, time_stamp))
    if not is_reminder:
        return Draft(id, check.raw, _label(check, report, series), time_stamp)
    text = f"{check.raw} (late for {rough_duration_text(time_stamp - report.due_at)})"
    return Draft(id, text, _label(check, report, series, REMINDER_TAG), time_stamp)


def held_failure(name: str, check: StoredCheck, report: Report, text: str, time_stamp: int) -> Draft:
    """Return the failure that a pause has held back.

    It must not outrank its report, because it would hide the alarm. So it comes just before the report, as
    every failure does. If it needs a later time stamp, it takes the report's rank, as an alarm does.
    """
    id, series = value_id(name, id_suffix(report.planned, time_stamp, name, text))
    attributes = tagged(check.attributes, FAILED_TAG) | {"series": series}
    if time_stamp == report.planned:
        return Draft(id, text, join_label(attributes), time_stamp - 1)
    return Draft(id, text, join_label(attributes | {"planned": str(report.planned)}), time_stamp)


def failure_reminder(name: str, check: StoredCheck, report: Report, streak: Streak, time_stamp: int) -> Draft:
    """Return the reminder of a failed check. It has no output, and ranks as its report does."""
    id, series = value_id(name, id_suffix(streak.since, time_stamp, name))
    text = (
        f"{failure_heading(name, streak.exit)} (failed for {rough_duration_text(time_stamp - streak.since)})"
    )
    attributes = tagged(check.attributes, FAILED_TAG, REMINDER_TAG)
    label = join_label(attributes | {"planned": str(report.planned), "series": series})
    return Draft(id, text, label, time_stamp)


def recovery(name: str, check: StoredCheck, time_stamp: int) -> Draft:
    id, series = value_id(name, id_suffix(time_stamp, name, check.back))
    return Draft(id, check.back, join_label({"series": series, "tags": RECOVERED_TAG}), time_stamp)


def _label(check: StoredCheck, report: Report, series: str, *tags: str) -> str:
    attributes = tagged(check.attributes, MISSING_TAG)
    if report.has_failed:
        attributes = tagged(attributes, FAILED_TAG)
    attributes = tagged(attributes, *tags)
    return join_label(attributes | {"planned": str(report.planned), "series": series})
