"""When the next report of a check is due."""

import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from typing import Final

from msgspec import Struct

from cluster.registry.machines import TimeMs
from node.inputs.duration import duration_text

DAY_MS: Final = 86_400_000
# The bounds of a period, a grace time, the time between reminders and a pause.
SPAN_MS_MIN: Final = 10_000
SPAN_MS_MAX: Final = 366 * DAY_MS
GRACE_MS_DEFAULT: Final = 3_600_000

# A sender whose clock is fast may report this long before the time at which its job was to start.
EARLY_MS: Final = 60_000

CRON_CHARS_MAX: Final = 200
_ZONE_CHARS_MAX: Final = 64
_EXAMPLE: Final = "write minute, hour, day, month and weekday, such as '30 2 * * 1-5', or @daily"
_MACROS: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
# These names share one file, to which a container's /etc/localtime links. A mount on /etc/localtime replaces
# that file with the host's zone, so it is never read.
_UTC_NAMES: Final = re.compile("(Etc/)?(UTC|UCT|Universal|Zulu)")
# Three or more fields, of which the first is a minute, and no time of day.
_LIKE_CRON: Final = re.compile(r"[0-9*,/-]+( [^ :]+){2,}")


class Schedule(Struct, frozen=True):
    """A report is due `within_ms` after the last one, or `grace_ms` after the next match of `cron` in `tz`.

    Attributes:
        remind_ms: the time between reminders; 0 for none.
        values: each value of the name is a report too.
    """

    within_ms: TimeMs = 0
    cron: str = ""
    grace_ms: TimeMs = 0
    tz: str = ""
    remind_ms: TimeMs = DAY_MS
    values: bool = False

    @property
    def calendar(self) -> tuple[str, str]:
        """The cron expression and the zone, with one spelling for macros and for UTC."""
        return _MACROS.get(self.cron.lower(), self.cron), self.tz or "UTC"

    def due_ms(self, report_ms: int, calendar_since_ms: int = 0) -> int:
        """Return when the report after this one is overdue. No match before `calendar_since_ms` counts.

        The result is a day later if this node cannot read an expression or a zone that another has accepted.
        """
        if not self.cron:
            return report_ms + self.within_ms
        try:
            match_ms = self._next_match_ms(report_ms)
            if match_ms < calendar_since_ms:
                match_ms = next(self._matches(calendar_since_ms))
        except ValueError:
            match_ms = max(report_ms, calendar_since_ms) + DAY_MS
        return match_ms + self.grace_ms

    def error(self, wall_ms: int) -> str:
        """Return why a check cannot have this schedule, or an empty text."""
        if self.remind_ms and (error := span_error("remind", self.remind_ms)):
            return f"{error}, or off"
        if not self.cron:
            return span_error("the period", self.within_ms)
        try:
            ahead_ms = self._next_match_ms(wall_ms) - wall_ms
        except ValueError as error:
            return str(error)
        if ahead_ms > SPAN_MS_MAX + EARLY_MS:
            return f"cron: {self.cron!r} next matches in {ahead_ms // DAY_MS} days; the limit is a year"
        return span_error("grace", self.grace_ms)

    def _next_match_ms(self, report_ms: int) -> int:
        """Return the start of the next run. A report just before a match counts for that match."""
        matches = self._matches(report_ms)
        first = next(matches)
        if first - report_ms > EARLY_MS:
            return first
        second = next(matches)
        if first - report_ms <= (second - first) // 2:
            return second
        return first

    def _matches(self, after_ms: int) -> Iterator[int]:
        """Yield the times after `after_ms` that match `cron`. Raises ValueError instead of ending."""
        try:
            from cronsim import CronSim, CronSimError

            zone = _zone(self.tz)
        except (ImportError, OSError) as error:  # no file descriptors, or an upgrade under the running node
            raise ValueError(f"cron: this node cannot load its calendar ({error}); restart it") from None
        start = datetime.fromtimestamp(after_ms // 1000, zone)
        shown = repr(self.cron[:60])
        if len(self.cron) > CRON_CHARS_MAX or not (self.cron.isascii() and self.cron.isprintable()):
            raise ValueError(f"cron: {shown} is not up to {CRON_CHARS_MAX} plain characters; {_EXAMPLE}")
        try:
            for match in CronSim(_MACROS.get(self.cron.lower(), self.cron), start):
                # In the hour that a change of daylight saving time repeats, cronsim can return a past time.
                if (match_ms := int(match.timestamp()) * 1000) > after_ms:
                    yield match_ms
        except CronSimError as error:
            raise ValueError(f"cron: {shown} {_why_invalid(self.cron, str(error))}") from None
        raise ValueError(f"cron: {shown} never matches")


def _why_invalid(cron: str, error: str) -> str:
    """Return the cause and the fix for an expression that cronsim has refused with `error`."""
    if cron.lower() == "@reboot":
        return "has no next time; give the longest time between two starts instead, as in --within 30d"
    if _LIKE_CRON.fullmatch(cron):
        return f"is not valid ({error.lower()}); {_EXAMPLE}"
    return (
        "is not a cron expression, and systemd's calendars and intervals are not read;"
        f" give the longest time between two reports instead, as in --within 26h, or {_EXAMPLE}"
    )


def span_error(what: str, span_ms: int) -> str:
    """Return why `what` cannot have this length, or an empty text."""
    if SPAN_MS_MIN <= span_ms <= SPAN_MS_MAX:
        return ""
    allowed = f"choose from {duration_text(SPAN_MS_MIN)} to {duration_text(SPAN_MS_MAX)}"
    fault = "short" if span_ms < SPAN_MS_MIN else "long"
    return f"{what} is too {fault}: {duration_text(span_ms)}; {allowed}"


def _zone(name: str) -> tzinfo:
    from zoneinfo import ZoneInfo  # it loads `sysconfig`, which only a node with a calendar needs

    if not name or _UTC_NAMES.fullmatch(name):
        return UTC
    # `zoneinfo` recurses once for each slash, so a long name could exhaust the stack.
    if len(name) <= _ZONE_CHARS_MAX:
        with suppress(KeyError, ValueError, OSError):
            return ZoneInfo(name)
    raise ValueError(f"tz: there is no zone {name[:_ZONE_CHARS_MAX]!r}; write one such as Europe/Berlin")
