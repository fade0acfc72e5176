"""A check's schedule in words. Commands import this module, so it imports nothing of the server."""

from typing import Protocol


class HasSchedule(Protocol):
    """A node's `Schedule`, or the `Check` that a client gets."""

    @property
    def within_ms(self) -> int: ...

    @property
    def cron(self) -> str: ...

    @property
    def tz(self) -> str: ...

    @property
    def grace_ms(self) -> int: ...


def schedule_text(schedule: HasSchedule) -> str:
    if not schedule.cron:
        return f"every {_span_text(schedule.within_ms)}"
    return f"{_cron_text(schedule.cron)} ({schedule.tz or 'UTC'}), {_span_text(schedule.grace_ms)} grace"


def _cron_text(cron: str) -> str:
    """Return a cron expression as a text for people. Only the most common expressions have words."""
    match cron.split():
        case [minute, hour, "*", "*", "*"] if minute.isdecimal() and hour.isdecimal():
            return f"daily at {hour:0>2}:{minute:0>2}"
        case [minute, "*", "*", "*", "*"] if minute.isdecimal():
            return f"hourly at :{minute:0>2}"
        case [macro]:
            return macro.lower().removeprefix("@").replace("midnight", "daily")
        case _:
            return f"cron {cron}"


def _span_text(ms: int) -> str:
    """Return the span in the largest unit that needs no rounding."""
    seconds = ms // 1000
    if seconds >= 2 * 86_400 and seconds % 86_400 == 0:
        return f"{seconds // 86_400} days"
    units = ((3600, "h"), (60, "min"), (1, "s"))
    return next(f"{seconds // size} {unit}" for size, unit in units if seconds % size == 0)
