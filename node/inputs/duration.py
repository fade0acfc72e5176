"""Read durations, and put them into words.

A duration is a number of seconds, or terms as Go and ntfy write them: `1.5h`, `1h30m`, `20 min`, `2 days`.
"""

import math
import re

DAY_S = 24 * 3600
DURATION_S_MAX = 30 * DAY_S
CHARS_MAX = 64

_UNITS_S = {
    name: seconds
    for names, seconds in (
        ("ns", 1e-9),
        ("us \N{MICRO SIGN}s \N{GREEK SMALL LETTER MU}s", 1e-6),
        ("ms msec millisecond milliseconds", 1e-3),
        ("s sec secs second seconds", 1),
        ("m min mins minute minutes", 60),
        ("h hr hrs hour hours", 3600),
        ("d day days", DAY_S),
        ("w week weeks", 7 * DAY_S),
        ("y year years", 365 * DAY_S),
    )
    for name in names.split()
}
_NUMBER = r"(?:[0-9]+(?:_[0-9]+)*\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]+)?"
# For schemas: every duration matches, but it checks neither units nor limits.
DURATION_PATTERN = "\\s*\\.?[0-9][-+0-9._A-Za-z\N{MICRO SIGN}\N{GREEK SMALL LETTER MU} ]*\\s*"
_TERM = re.compile(rf"({_NUMBER}) ?([^\W\d_]*) ?")


def duration_s(text: str, most_s: float = DURATION_S_MAX) -> float:
    """Return the seconds. Raises ValueError, with a message that quotes at most the start of `text`."""
    shown = repr(text if len(text) <= 40 else f"{text[:40]}...")
    seconds = _sum(text.strip()) if len(text) <= CHARS_MAX else None
    if seconds is None:
        raise ValueError(f"{shown} is not a duration; write for example 60s, 30m or 24h")
    if seconds > most_s or math.isinf(seconds):
        most = f"{most_s / DAY_S:g}d" if most_s >= DAY_S else f"{most_s:g}s"
        raise ValueError(f"{shown} is too long (at most {most})")
    return round(seconds, 9)  # 1.1h is 3960 s, not 3960.0000000000005


def _sum(text: str) -> float | None:
    total, at = 0.0, 0
    while term := _TERM.match(text, at):
        number, unit = term.groups()
        # `1h30` may mean minutes, and `1M` a month.
        if not unit:
            return float(number) if term.span() == (0, len(text)) else None
        if unit == "M" or unit.lower() not in _UNITS_S:
            return None
        total, at = total + float(number) * _UNITS_S[unit.lower()], term.end()
    return total if text and at == len(text) else None


def duration_text(ms: int) -> str:
    """Return whole seconds as `duration_s` reads them, such as 1d2h."""
    seconds = max(ms, 0) // 1000
    parts = zip(
        (seconds // 86_400, seconds // 3600 % 24, seconds // 60 % 60, seconds % 60), "dhms", strict=True
    )
    return "".join(f"{count}{unit}" for count, unit in parts if count) or "0s"


def rough_duration_text(ms: int) -> str:
    """Return a duration for a sentence, such as 12 min.

    The result is part of reminders that all nodes must make alike, also across releases, so do not change it.
    """
    seconds = max(ms, 0) // 1000
    minutes = seconds // 60
    hours = seconds // 3600
    if seconds < 120:
        return f"{seconds} s"
    if minutes < 120:
        return f"{minutes} min"
    return f"{hours} h" if hours < 48 else f"{hours // 24} days"


def exact_duration_text(ms: int) -> str:
    """Return a duration in the largest unit that needs no rounding, such as 90 min."""
    seconds = ms // 1000
    if seconds >= 2 * 86_400 and seconds % 86_400 == 0:
        return f"{seconds // 86_400} days"
    units = ((3600, "h"), (60, "min"), (1, "s"))
    return next(f"{seconds // size} {unit}" for size, unit in units if seconds % size == 0)


def time_span(ms: int) -> str:
    """Round to the largest unit: `3d`, `47h`, `5m`, `12s`."""
    seconds = round(max(ms, 0) / 1000)
    minutes = round(seconds / 60)
    if seconds < 60:
        return f"{seconds}s"
    if round(minutes / 60) >= 48:
        return f"{round(minutes / 1440)}d"
    return f"{minutes}m" if minutes < 60 else f"{round(minutes / 60)}h"


def ago_text(time_ms: int | None, now_ms: int) -> str:
    """Return the age of a time, such as `5m ago`, or `-` if there is none."""
    return "-" if time_ms is None else f"{time_span(now_ms - time_ms)} ago"
