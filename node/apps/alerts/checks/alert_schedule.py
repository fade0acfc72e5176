"""Which alarm or reminder of a late check comes next, and with which time stamp.

Each time stamp is a whole number of steps or reminder intervals after the due time. So nodes that fire at
about the same time choose the same one, and make one record.
"""

from typing import Final, NamedTuple

from node.apps.alerts.checks.entries import LastAlert, Report, StoredCheck

# The longest step by which the time stamp of an old alarm moves forward.
STEP_MS_MAX: Final = 30 * 60_000


class AlertSchedule(NamedTuple):
    """The alerts that follow `report`. `last_alert` is None until its alarm is stored."""

    check: StoredCheck
    report: Report
    last_alert: LastAlert | None
    cluster_ttl_ms: int

    @property
    def life_ms(self) -> int:
        """How long the record of an alert lives."""
        ttl_s = self.check.attributes.get("ttl", "")
        if ttl_s.isdecimal():
            return min(int(ttl_s) * 1000, self.cluster_ttl_ms)
        return self.cluster_ttl_ms

    @property
    def next_ms(self) -> int | None:
        """When the alarm is due, or else the next reminder. None after the alarm, if reminders are off."""
        if self.last_alert is None:
            return self.report.due_at
        remind_ms = self.check.schedule.remind_ms
        if not remind_ms:
            return None
        return _round_down(self.last_alert.until, self.report.due_at, remind_ms) + remind_ms

    def alert_at(self, now_ms: int) -> LastAlert:
        """Return the alert to store at this time. That is the last one again if no new one is due."""
        last = self.last_alert
        if last is None:
            time_stamp = self.keep_alive(self.report.due_at, now_ms)
            until = max(time_stamp, self._latest_reminder_ms(now_ms))
            return LastAlert(until, self.report.planned, time_stamp, is_reminder=False)
        if self.next_ms is None or now_ms < self.next_ms:
            return last
        time_stamp = self.keep_alive(self._latest_reminder_ms(now_ms), now_ms)
        return LastAlert(time_stamp, last.planned, time_stamp, is_reminder=True)

    def horizon_needed_ms(self, horizon_ms: int, wall_ms: int) -> int:
        """Return which time the horizon must reach, so that this node chooses the same stamp as its peers.

        The horizon lags by up to a ping interval, and differently on each node. If a step or a reminder lies
        between it and this node's clock, a peer may be past that already, so this node waits for new pings.
        With a greater lag, that wait might never end.
        """
        lag_ms_max = min(self._step_ms, self.check.schedule.remind_ms or self._step_ms) // 2
        if wall_ms - horizon_ms <= lag_ms_max and self.alert_at(wall_ms) != self.alert_at(horizon_ms):
            return wall_ms
        return horizon_ms

    def _latest_reminder_ms(self, now_ms: int) -> int:
        """Return when the latest reminder was due, or 0 if reminders are off."""
        remind_ms = self.check.schedule.remind_ms
        return _round_down(now_ms, self.report.due_at, remind_ms) if remind_ms else 0

    def keep_alive(self, time_stamp: int, now_ms: int) -> int:
        """Return the time stamp, moved forward in whole steps if its record has less than one to live."""
        if now_ms - time_stamp > self.life_ms - self._step_ms:
            return _round_down(now_ms, time_stamp, self._step_ms)
        return time_stamp

    @property
    def _step_ms(self) -> int:
        return max(min(self.life_ms // 2, STEP_MS_MAX), 1)


def _round_down(time_ms: int, start_ms: int, step_ms: int) -> int:
    return time_ms - (time_ms - start_ms) % step_ms
