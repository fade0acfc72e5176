"""The values of the registry's entries for checks."""

from typing import Final, Literal

from msgspec import Struct

from cluster.registry.machines import TimeMs
from node.checks.schedule import Schedule

CHECK: Final = "check"
RUNG: Final = "rung"
PAUSE: Final = "pause"

# A node refuses to add more checks, and more pauses.
ENTRIES_MAX: Final = 10_000
RESULTS_MAX: Final = 10


class Check(Struct, frozen=True):
    """`raw` and `attributes` are those of the alarm. `back` is the text of a recovery."""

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


class Rung(Struct, frozen=True):
    """The last record that was stored because the report at `planned` had no successor in time.

    It stands for all reminders up to `until`, so that an outage ends with one ring.
    """

    until: TimeMs
    planned: TimeMs
    time_stamp: TimeMs
    is_reminder: bool


class Pause(Struct, frozen=True):
    since: TimeMs
    until: TimeMs
