"""Which alarm or reminder of a late check comes next, and with which time stamp.

Each time stamp is a whole number of steps or reminder intervals after the due time. So nodes that ring at
about the same time choose the same one, and make one record.
"""

from typing import Final, NamedTuple

from node.checks.entries import Check, Report, Rung

# The longest step by which the time stamp of an old alarm moves forward.
STEP_MS_MAX: Final = 30 * 60_000


class Ringing(NamedTuple):
    """`rung` is None until the alarm of `report` is stored. `ttl_ms` is the cluster's."""

    check: Check
    report: Report
    rung: Rung | None
    ttl_ms: int

    @property
    def life_ms(self) -> int:
        ttl = self.check.attributes.get("ttl", "")
        return min(int(ttl) * 1000, self.ttl_ms) if ttl.isdecimal() else self.ttl_ms

    @property
    def next_ms(self) -> int | None:
        """When the alarm is due, or else the next reminder, if any."""
        if self.rung is None:
            return self.report.due_at
        if not (remind_ms := self.check.schedule.remind_ms):
            return None
        return _round_down(self.rung.until, self.report.due_at, remind_ms) + remind_ms

    def rung_at(self, now_ms: int) -> Rung:
        """Return what to store at this time. That is the last record again if no new one is due."""
        held, due_at, remind_ms = self.rung, self.report.due_at, self.check.schedule.remind_ms
        if held is not None and ((next_ms := self.next_ms) is None or now_ms < next_ms):
            return held
        reminder_ms = _round_down(now_ms, due_at, remind_ms) if remind_ms else 0
        time_stamp = due_at if held is None else reminder_ms
        if now_ms - time_stamp > self.life_ms - self._step_ms:
            time_stamp = _round_down(now_ms, time_stamp, self._step_ms)
        planned = self.report.planned if held is None else held.planned
        return Rung(max(time_stamp, reminder_ms), planned, time_stamp, held is not None)

    def settled_ms(self, horizon_ms: int, wall_ms: int) -> int:
        """Return which time the horizon must reach before this node rings.

        The horizon lags by up to a ping interval, and differently on each node. If a step or a reminder lies
        between it and this node's clock, a peer may be past that already, so this node waits for new pings.
        With a greater lag, that wait might never end.
        """
        lag_ms_max = min(self._step_ms, self.check.schedule.remind_ms or self._step_ms) // 2
        is_unsure = wall_ms - horizon_ms <= lag_ms_max and self.rung_at(wall_ms) != self.rung_at(horizon_ms)
        return wall_ms if is_unsure else horizon_ms

    @property
    def _step_ms(self) -> int:
        return max(min(self.life_ms // 2, STEP_MS_MAX), 1)


def _round_down(time_ms: int, start_ms: int, step_ms: int) -> int:
    return time_ms - (time_ms - start_ms) % step_ms
