"""When a failure makes a check failed, when it is posted, and when a failed check reminds.

Without `StoredCheck.failures`, each failure is posted, and there are no reminders. With it:

    state before    the failure is           the state after   posted
    up              before the Nth in a row  up                nothing; the failure is *tolerated*
    up              the Nth                  failed            the failure
    late            any                      failed            the failure
    failed          any                      failed            nothing; reminders go on

The node that takes the report decides, and notes that in the run. So the state changes only together with a
record, and neither a new definition nor a node that counts differently changes it afterwards.
"""

from node.apps.alerts.checks.entries import LastAlert
from node.apps.alerts.checks.state import KnownCheck


def is_tolerated(before: KnownCheck | None, failures: int) -> bool:
    """Return whether the check stays up after one more failure. `before` is None for a new check."""
    if before is None:
        return failures > 1
    return before.open_alert is None and before.streak.length + 1 < failures


def is_news(before: KnownCheck | None, failures: int) -> bool:
    """Return whether a failure that is not tolerated is to be posted, now or at the end of a pause."""
    if not failures or before is None:
        return True
    return before.open_alert != "failed" or before.held is not None


def next_reminder_ms(status: KnownCheck) -> int | None:
    """Return when a failed check reminds next, or None if it does not."""
    if not _reminds(status):
        return None
    return latest_reminder_ms(status, max(status.streak.since, status.alerted_until)) + _remind_ms(status)


def latest_reminder_ms(status: KnownCheck, now_ms: int) -> int:
    """Return the last time up to `now_ms` that is a whole number of intervals after the check failed."""
    return now_ms - (now_ms - status.streak.since) % _remind_ms(status)


def reminded(time_stamp: int) -> LastAlert:
    """Return the entry for a reminder. It belongs to no report, so no release takes the check for late."""
    return LastAlert(time_stamp, 0, time_stamp, is_reminder=True)


def _reminds(status: KnownCheck) -> bool:
    if not status.check.failures or not _remind_ms(status) or status.fault:
        return False
    return status.open_alert == "failed" and status.streak.since > 0


def _remind_ms(status: KnownCheck) -> int:
    return status.check.schedule.remind_ms
