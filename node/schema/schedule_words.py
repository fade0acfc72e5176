"""A check's schedule in words. Commands import this module, so it imports nothing of the server."""

from typing import Protocol

from node.inputs.duration import exact_duration_text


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
        return f"every {exact_duration_text(schedule.within_ms)}"
    grace = exact_duration_text(schedule.grace_ms)
    return f"{_cron_text(schedule.cron)} ({schedule.tz or 'UTC'}), {grace} grace"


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
