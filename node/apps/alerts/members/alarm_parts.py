"""Which part of a full store's room for alarms a record may use. No I/O and no clock.

Admission asks this only about records that this node has made or a peer has sent, never about a client's
post. But a peer with more room passes on its clients' posts, and clients may set any tag. So a tag counts
only on a record that belongs to a check or a member in the registry.
"""

from typing import Final

from cluster.registry.machines import MEMBER, REPLACED, Replacement
from cluster.registry.table import RegistryTable, read_value
from node.admission.hooks import AdmissionHooks
from node.apps.alerts.checks.entries import CHECK
from node.apps.alerts.members.notices import PREFIX, is_notice_id
from validator import Record
from validator.series import (
    ENDED_TAG,
    HELD_PREFIX,
    NOTIFY_PREFIX,
    REMINDER_TAG,
    is_notice,
    is_planned,
    name_of,
    tags_in,
)

# That a machine is down or back.
MACHINES: Final = "machines"
# That a check is late.
LATE: Final = "late"
# What one job can cause again and again: failures, recoveries and reminders.
RUNS: Final = "runs"
# The tickets and `Delivered` entries of forwarding.
FORWARDING: Final = "forwarding"


class AlarmParts(AdmissionHooks):
    def __init__(self, table: RegistryTable) -> None:
        self._table = table

    def alarm_part(self, record: Record) -> str | None:
        return _part_of(self._table, record)


def _part_of(table: RegistryTable, record: Record) -> str | None:
    """Return the part for a record, or None if it is no alarm."""
    if record.id.startswith(NOTIFY_PREFIX):
        return FORWARDING
    if record.id.startswith(HELD_PREFIX):
        return RUNS
    if not is_notice(record):
        return None
    tags = tags_in(record.attributes)
    if name_of(record) in table.of_kind(CHECK):
        return LATE if is_planned(record) and REMINDER_TAG not in tags else RUNS
    if ENDED_TAG in tags and table.get(f"{CHECK}/{record.id.rpartition('~')[0]}") is not None:
        return RUNS
    if record.id.startswith(PREFIX):
        replacements = (read_value(entry, Replacement) for entry in table.of_kind(REPLACED).values())
        old_ids = [id for each in replacements if each is not None for id in each.old]
        if is_notice_id(record.id, table.of_kind(MEMBER), old_ids):
            return MACHINES
    return None
