"""Times in the future: Unix seconds, ISO 8601, a duration, or words such as `tomorrow, 10am`.

The whole text must match. Libraries for dates in words skip what they do not know, so that `tomorow 10am`
means today.
"""

import math
import re
from collections.abc import Iterator
from datetime import UTC, date, datetime, time, timedelta, tzinfo

from node.inputs.duration import CHARS_MAX, duration_s

EXAMPLES = "30m, 2 days, 10am, 'tomorrow, 20:30', 'friday 9am', 2031-05-17T10:00Z or Unix seconds"

# The year 10000, which no date reaches. More is most likely in milliseconds.
_UNIX_S_MAX = 253_402_300_800

_WEEKDAYS = {
    name: number
    for number, names in enumerate(
        (
            "mon monday",
            "tue tues tuesday",
            "wed wednesday",
            "thu thur thurs thursday",
            "fri friday",
            "sat saturday",
            "sun sunday",
        )
    )
    for name in names.split()
}
_UNIX = re.compile(r"@?([0-9]+(?:\.[0-9]+)?)")
_DATE = r"[0-9]{4}-[0-9]{2}-[0-9]{2}"
_ISO = re.compile(
    rf"({_DATE}[t ][0-9]{{2}}:[0-9]{{2}}(?::[0-9]{{2}}(?:[.,][0-9]+)?)?|[0-9]{{8}}t[0-9]{{4}}(?:[0-9]{{2}})?)"
    # In a query, the plus of an offset arrives as a space.
    r"(?: ?(z|[-+][0-9]{2}(?::?[0-5][0-9])?)| ([0-9]{2}:?[0-5][0-9]))?"
)
_DAY = rf"(?:on )?(?P<day>today|tomorrow|{_DATE}|(?:next )?(?:{'|'.join(_WEEKDAYS)}))"
_CLOCK = (
    r"(?:at )?(?P<clock>noon|midnight|(?P<hour>[0-9]{1,2})"
    r"(?::(?P<minute>[0-9]{2})(?::(?P<second>[0-9]{2}))?)?"
    r"(?: ?(?P<half>[ap])\.?m\.?)?)(?P<utc> utc)?"
)
_WORDS = tuple(map(re.compile, (_DAY, _CLOCK, f"{_DAY}(?:, ?| ){_CLOCK}", f"{_CLOCK}(?:, ?| ){_DAY}")))


def future_ms(text: str, now_ms: int, zone: tzinfo | None = None) -> int:
    """Return the Unix milliseconds that `text` names. `zone` is for times without one; None is the system's.

    A bare number is a Unix time. A time of day or a weekday means the next one, and a day in words without
    a time keeps the time of day. A time that daylight saving skips is moved on by the skipped span; of one
    that it repeats, the first that is still to come counts.

    Raises ValueError if the text is not wholly understood, or the time is not after `now_ms`.
    """
    shown = repr(text if len(text) <= 40 else f"{text[:40]}...")
    words = " ".join(text.split()) if len(text) <= CHARS_MAX else ""
    if unix := _UNIX.fullmatch(words):
        seconds = float(unix[1])
        if seconds >= _UNIX_S_MAX:
            raise ValueError(f"{shown} is too far away; a Unix time is in seconds, not milliseconds")
        if round(seconds * 1000) <= now_ms:
            raise ValueError(f"{shown} is in the past, as a Unix time; a duration needs a unit, as in 30m")
        return round(seconds * 1000)
    try:
        due_ms = next((ms for ms in _meanings(words, now_ms, zone) if ms > now_ms), None)
    except ValueError, OverflowError, OSError:  # OSError: Windows has no local times before 1970
        raise ValueError(f"{shown} is not a time; write for example {EXAMPLES}") from None
    if due_ms is None:
        raise ValueError(f"{shown} is in the past")
    return due_ms


def utc_time(time_ms: int) -> datetime:
    """Convert Unix milliseconds. Unlike `datetime.fromtimestamp`, this works after 2038 on 32 bits."""
    return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=time_ms)


def _meanings(words: str, now_ms: int, zone: tzinfo | None) -> Iterator[int]:
    """Yield the times that `words` can mean, earliest first."""
    if iso := _ISO.fullmatch(words.lower()):
        offset = f"+{iso[3]}" if iso[3] else iso[2] or ""
        moment = datetime.fromisoformat((iso[1] + offset).upper())
        yield from _instants(moment if offset else moment.replace(tzinfo=zone))
    elif match := next(filter(None, (form.fullmatch(words.lower()) for form in _WORDS)), None):
        parts = match.groupdict("")
        zone = UTC if parts.get("utc") else zone
        now, day = datetime.fromtimestamp(now_ms // 1000, zone), parts.get("day", "")
        implied = time() if day[:1].isdigit() else now.time()
        clock = _clock(parts) if "clock" in parts else implied
        for each in _days(day, now.date()):
            yield from _instants(datetime.combine(each, clock, zone))
    else:
        span = re.sub(r"(?i)^(in |\+)(?=.*[a-z])", "", words)
        if not re.search(r"[^\W\d_]$", span):  # `1e3` is no more a duration than `1000`
            raise ValueError
        yield now_ms + round(duration_s(span, math.inf) * 1000)


def _clock(parts: dict[str, str]) -> time:
    if parts["clock"] == "noon":
        return time(12)
    if parts["clock"] == "midnight":
        if "day" in parts:  # its start or its end?
            raise ValueError
        return time()
    hour = int(parts["hour"])
    if parts["half"]:
        if not 1 <= hour <= 12:
            raise ValueError
        hour %= 12
        if parts["half"] == "p":
            hour += 12
    elif not parts["minute"]:  # `tomorrow 8` can be either half of the day
        raise ValueError
    return time(hour, int(parts["minute"] or 0), int(parts["second"] or 0))


def _days(day: str, today: date) -> list[date]:
    if day[:1].isdigit():
        return [date.fromisoformat(day)]
    if (weekday := _WEEKDAYS.get(day.removeprefix("next "))) is None:
        ahead = {"": [0, 1], "today": [0], "tomorrow": [1]}[day]
    else:
        first = 1 if day.startswith("next ") else 0
        ahead = [days for days in range(first, 8) if (today.weekday() + days) % 7 == weekday]
    return [today + timedelta(days) for days in ahead]


def _instants(moment: datetime) -> list[int]:
    first, second = (round(moment.replace(fold=fold).timestamp() * 1000) for fold in (0, 1))
    return [first, second] if second > first else [first]  # in a skipped span, the second is earlier
