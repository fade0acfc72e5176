"""What a check does while its last report is stamped in the future (`validator.stored_time`).

The clock was ahead then, or is behind now. The report's outcome holds, but its time does not. So the check is
read as if the report had come when this node first met it: it is up, and rings one period later. Nothing is
written for that, and the next report takes the place of this one although its time is earlier.

Nodes meet the report at different times. The first to ring writes `rung` for the stored report, and the
others follow that entry.
"""

from typing import Final, NamedTuple

from msgspec.structs import replace

from node.checks import messages
from node.checks.entries import Check, LastAlert, Report
from validator.series import member
from validator.stored_time import is_from_the_future

FAULT: Final = "its last report is stamped in the future, so its period counts from when that was noticed"

# Nodes that meet a report within one step make the same alarm. Otherwise `rung` has a step to reach them.
_STEP_MS: Final = 10_000


class _Met(NamedTuple):
    planned: int
    at_ms: int


class FutureReports:
    """Remembers when this node met each such report. It stays one, also when the clock reaches its time."""

    def __init__(self) -> None:
        self._met: dict[str, _Met] = {}

    def clear(self) -> None:
        """Judge all reports anew. Call this when the clock has jumped."""
        self._met.clear()

    def discard(self, name: str) -> None:
        self._met.pop(name, None)

    def includes(self, name: str, report: Report, wall_ms: int) -> bool:
        """Return whether the time of the check's stored report does not count."""
        met = self._met.get(name)
        if met is not None and met.planned == report.planned and not is_from_the_future(met.at_ms, wall_ms):
            return True
        if not is_from_the_future(report.planned, wall_ms):
            self.discard(name)
            return False
        self._met[name] = _Met(report.planned, wall_ms - wall_ms % _STEP_MS)
        return True

    def is_newer(self, name: str, planned: int, stored: Report, wall_ms: int) -> bool:
        """Return whether the report at `planned` came after the stored one."""
        times_ms = [time_ms for time_ms, _ in stored.results]
        if is_from_the_future(planned, wall_ms) or planned == stored.planned or planned in times_ms:
            return False
        if self.includes(name, stored, wall_ms):
            return planned > max((time_ms for time_ms in times_ms if time_ms <= wall_ms), default=0)
        return planned > stored.planned

    def read(
        self, name: str, check: Check, stored: Report, alert: LastAlert | None, wall_ms: int
    ) -> tuple[Report, LastAlert | None]:
        """Return a report that this object `includes`, and its last alert, with times that count."""
        planned = self._met[name].at_ms
        if alert is None or alert.planned != stored.planned:
            alert = None
            due_at = check.schedule.due_ms(planned + _STEP_MS)
        else:
            # The check has rung, and no report has come since. That holds by any clock.
            if is_from_the_future(alert.until, wall_ms):
                alert = replace(alert, until=planned, time_stamp=planned)
            due_at = alert.time_stamp
            planned = due_at - 1
        id, series = member(name, messages.token_of(planned, name))
        report = replace(stored, planned=planned, since=planned, gap=0, due_at=due_at, id=id, series=series)
        return report, alert

    def to_store(self, name: str, alert: LastAlert) -> LastAlert:
        """Return the alert with the time of the stored report, by which all nodes know it."""
        met = self._met.get(name)
        return alert if met is None else replace(alert, planned=met.planned)
