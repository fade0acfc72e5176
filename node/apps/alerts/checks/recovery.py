"""When a recovery is posted: the text `back` of a check, which says that its alert is over.

A recovery is posted with a successful report, never by a timer, and only by what the node knows at that time.
A report comes in one of two ways:

- As a request, such as a ping or `dayfly expect`. The node that takes it asks `is_due_for_request`.
- As a value, if the check has `--values`. Every node that gets the value asks `is_due_for_value`, and they
  all make the same record.

A pause does not hold a recovery back. A failure that a pause still holds gets none. Nor does a false alarm:
it is retracted instead.
"""

from node.apps.alerts.checks.state import KnownCheck
from node.apps.alerts.plans.plan import StoredPlan
from validator import Record
from validator.series import is_planned


def is_due_for_request(
    status: KnownCheck | None, previous: StoredPlan | None, newest: Record | None, at_ms: int
) -> bool:
    """Return whether a successful report at `at_ms` posts a recovery.

    Args:
        status: that of the check before this report; None if the name is no check yet.
        previous: the plan that this report replaces.
        newest: the current value of the name.
    """
    if status is not None:
        if has_open_alert(status):
            return True
        if status.state == "late":
            # This node knows of no alarm, but another may have fired it.
            return True
    if previous is not None and previous.id and not previous.expects and previous.due_at <= at_ms:
        # The report replaces a scheduled message that is due, which subscribers may have taken for an alarm.
        return True
    # The last word that subscribers have under this name is an alarm, or a scheduled message.
    return newest is not None and is_planned(newest)


def is_due_for_value(status: KnownCheck) -> bool:
    """Return whether a value that counts as a report posts a recovery.

    To be late is not enough here. A node that gets the value after a delay would take it for late, and post a
    recovery from an alarm that never fired.
    """
    return has_open_alert(status)


def has_open_alert(status: KnownCheck) -> bool:
    """Return whether an alarm or a failure was posted since the last success."""
    if status.last_alert is not None:
        return True
    if status.held is not None:
        return status.held.follows_alert
    return status.report.makes_failed
