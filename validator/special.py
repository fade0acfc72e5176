"""Which records the core treats specially. Each column of the table is a function below.

    record               pinned  reserve  alarm  own waits  relayed waits  bulk  urgent  judged
    ordinary             -       -        -      -          yes            yes   -       yes
    priority 4 or 5      -       -        -      -          yes            yes   yes     yes
    file                 yes     -        -      -          -              yes   -       yes
    tombstone            yes     yes      -      -          -              -     yes     -
    notice               yes     -        yes    -          yes            -     yes     -
    plan                 yes     -        -      -          yes            -     yes     -
    copy of a plan       yes     yes      -      yes        yes            -     yes     -
    message of a plan    yes     yes      -      -          yes            -     yes     -
    start of a run       yes     -        -      yes        yes            yes   -       -
    note of forwarding   yes     yes      yes    -          -              -     yes     -
    paused failure       yes     -        yes    -          -              -     yes     -
    other reserved id    yes     -        -      -          -              yes   -       -

Invariants:

1. Whatever is not bulk is pinned. So a node finds the records for a full peer without reading its disk.
2. A record without a label is ordinary, unless it is a tombstone or its id begins with a dot. Loops over many
   records rely on this to skip the calls.
"""

import re

from validator.manifest import FILE_TYPE
from validator.record import RESERVED_PREFIXES, Record
from validator.series import (
    HELD_PREFIX,
    NOTIFY_PREFIX,
    PLAN_PREFIX,
    START_PREFIX,
    follows_from_plan,
    is_notice,
    is_planned,
)

# A label has the priority as its client wrote it (see `node/inputs/priority.py`).
_HIGH_PRIORITY = re.compile(r"^priority: (?i:4|5|high|max|urgent)$", re.MULTILINE)


def is_pinned(record: Record) -> bool:
    """Return whether the record stays in memory, so that alarms, retractions and files need no disk."""
    return FILE_TYPE in record.label or _may_come_from_node(record)


def may_use_reserve(record: Record) -> bool:
    """Return whether the record may exceed a store's limits by the reserve.

    Otherwise a full node would forget retractions, stay silent when an alarm is due, or repeat alerts.
    """
    return record.is_tombstone or follows_from_plan(record) or record.id.startswith(NOTIFY_PREFIX)


def may_be_alarm(record: Record) -> bool:
    """Return whether it looks like a record that nodes admit to the room for alarms. A post may, too."""
    return is_notice(record) or record.id.startswith((NOTIFY_PREFIX, HELD_PREFIX))


def own_may_wait(record: Record) -> bool:
    """Return whether this node's record may wait for a later commit, because no promise depends on it.

    A lost start costs only a run time. After a crash, a node makes the copy of a plan again from the one
    before it. A cancellation has the id of a copy too, but its client waits for it.
    """
    if record.id.startswith(PLAN_PREFIX):
        return "~" in record.id and not record.is_tombstone
    return record.id.startswith(START_PREFIX)


def relayed_may_wait(record: Record) -> bool:
    """Return whether a peer's record may wait for a later commit, because a crash costs only a copy.

    Without a tombstone, its text would return. Without a file's record, a start would delete bytes that the
    node has announced. Without a note of a node, such as a receipt of forwarding, work would be repeated.
    """
    is_note = record.id[0] == "." and not record.id.startswith((PLAN_PREFIX, START_PREFIX))
    return bool(record.raw) and not is_note and FILE_TYPE not in record.label


def is_bulk(record: Record) -> bool:
    """Return whether a full node has no use for this record. It notes a plan even if it cannot store it."""
    if record.is_tombstone or record.id.startswith(PLAN_PREFIX):
        return False
    return not (is_planned(record) or may_be_alarm(record))


def is_urgent(record: Record) -> bool:
    """Return whether it overtakes others that wait for a link. A high priority counts for any kind."""
    if not record.label and record.raw and record.id[:1] != ".":
        return False
    return not is_bulk(record) or _HIGH_PRIORITY.search(record.label) is not None


def is_judged_when_relayed(record: Record) -> bool:
    """Return whether a program's validators judge this record when it comes from a peer.

    A client's post can have the tags of a notice, and a scheduled message has a client's text. The node that
    took them from the client has judged both, with the same validators.
    """
    return not _may_come_from_node(record)


def _may_come_from_node(record: Record) -> bool:
    if record.is_tombstone or record.id.startswith(RESERVED_PREFIXES):
        return True
    return is_notice(record) or is_planned(record)
