"""Say how a report has changed the definition of its check."""

from typing import Final

from node.apps.alerts.checks.entries import StoredCheck
from node.apps.alerts.checks.messages import alarm_text, back_text
from node.apps.alerts.checks.schedule import DAY_MS
from node.inputs.duration import duration_text
from node.inputs.run import OPTION_OF_ATTRIBUTE
from node.schema.schedule_words import schedule_text

_TEXT_CHARS_MAX: Final = 60
_FREE_TEXTS: Final = ("the alarm's text", "the recovery's text", "--title")


def change_warning(
    name: str, before: StoredCheck | None, after: StoredCheck | None, *, with_values: bool
) -> str:
    """Return the warning for a report that has replaced the definition `before`, or an empty text.

    A client that may not read the check gets it without values.
    """
    if before is None or after is None or before == after:
        return ""
    old, new = _settings(name, before), _settings(name, after)
    changes = [
        _change(setting, old.get(setting), new.get(setting), with_values)
        for setting in old | new
        if old.get(setting) != new.get(setting)
        and not _is_dated(setting, old.get(setting, ""), new.get(setting, ""))
    ]
    if not changes:
        return ""
    return (
        f"this report has {', '.join(changes)}; a report with a schedule defines the whole check,"
        " so give it all options, or report by the name alone"
    )


def _is_dated(setting: str, old: str, new: str) -> bool:
    """Return whether the setting is a free text whose old and new values both have a digit.

    A line with "no backup since $(date)" is right, and cron would mail a warning after each of its runs.
    """
    return setting in _FREE_TEXTS and all(any(map(str.isdigit, text)) for text in (old, new))


def _change(setting: str, old: str | None, new: str | None, with_values: bool) -> str:
    if old is None:
        verb, values = "added", _shortened(new or "")
    elif new is None:
        verb, values = "removed", _shortened(old)
    else:
        verb, values = "changed", f"from {_shortened(old)} to {_shortened(new)}"
    if values and with_values:
        return f"{verb} {setting} {values}"
    return f"{verb} {setting}"


def _settings(name: str, check: StoredCheck) -> dict[str, str]:
    """Return all that differs from the defaults, in the words of `dayfly expect`. A flag's value is empty."""
    schedule = check.schedule
    settings = {"the schedule": schedule_text(schedule)}
    if schedule.remind_ms != DAY_MS:
        settings["--remind"] = duration_text(schedule.remind_ms) if schedule.remind_ms else "off"
    if schedule.values:
        settings["--values"] = ""
    if check.failures:
        settings["--failures"] = str(check.failures)
    if check.keep_output:
        settings["--keep-output"] = ""
    for attribute, value in check.attributes.items():
        settings[OPTION_OF_ATTRIBUTE.get(attribute, f"the attribute {attribute}")] = repr(value)
    if not check.raw.startswith(alarm_text(name)):  # The default texts only repeat the schedule.
        settings["the alarm's text"] = repr(check.raw)
    if check.back != back_text(name):
        settings["the recovery's text"] = repr(check.back)
    return settings


def _shortened(text: str) -> str:
    if len(text) <= _TEXT_CHARS_MAX:
        return text
    return f"{text[:_TEXT_CHARS_MAX]}..."
