"""Note whether the timers that have raised an alert ran at home, or on a node that was away.

A laptop that is away misses reports, pauses and new definitions, so its alarms, reminders and held failures
prove nothing. It stores them all the same, and they spread when it returns. An alert is the same record
whoever raises it, so its origin stands beside it, in up to two hidden records:

    away/SUFFIX   a node has raised it while it was away
    home/SUFFIX   a node has raised it that was not. It notes that only if the cluster has a laptop.

An alert that has only the first is *unconfirmed*, and `alerts.notify` forwards it to no person.
"""

from typing import Final

from cluster.engine.contacts import Contacts
from node.admission import Admission, PostResult
from node.apps.alerts.checks.messages import id_suffix
from node.apps.alerts.plans.plan import Draft
from storage import Store
from validator import Record
from validator.series import NOTIFY_PREFIX

# Like forwarding's log, these records may use the reserve of a full store. No rule has a key with a hyphen.
_ROAMING_PREFIX: Final = f"{NOTIFY_PREFIX}origin-v1/away/"
_HOME_PREFIX: Final = f"{NOTIFY_PREFIX}origin-v1/home/"


class Origins:
    """Stores the alerts that this node raises, each with its origin."""

    def __init__(self, admission: Admission) -> None:
        self._admission = admission
        self._prefix = ""  # It is empty while no origin needs to be noted.

    def follow(self, contacts: Contacts) -> None:
        """Note where this node is. Call this before its timers fire."""
        if contacts.is_roaming:
            self._prefix = _ROAMING_PREFIX
        elif contacts.has_laptops:
            self._prefix = _HOME_PREFIX
        else:
            self._prefix = ""

    def raise_alert(self, alert: Draft, wall_ms: int) -> PostResult:
        """Store an alert, after the record of its origin, which lives at least as long."""
        if self._prefix:
            self._admission.store_own(self._prefix + _suffix(alert), "raised", "", alert.time_stamp, wall_ms)
        return self._admission.store_own(*alert, wall_ms).result


def is_unconfirmed(alert: Record, store: Store, wall_ms: int) -> bool:
    """Return whether only nodes that were away have raised this record."""
    if store.get(_ROAMING_PREFIX + _suffix(alert), wall_ms) is None:
        return False
    return store.get(confirmation_id(alert), wall_ms) is None


def confirmation_id(alert: Record) -> str:
    """Return the id of the record which says that a node at home has raised this alert."""
    return _HOME_PREFIX + _suffix(alert)


def _suffix(alert: Draft | Record) -> str:
    return id_suffix(alert.id, alert.time_stamp)
