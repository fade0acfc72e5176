"""`dayfly list` on a terminal: one row for a series."""

from collections.abc import Iterable

from dayfly.client import ReceivedRecord
from validator.series import ending_in, name_in

# How many records the default listing reads to fill the screen. A day of one value a minute has 1,440.
READ_RECORDS_MAX = 20_000


def fold(newest_first: Iterable[ReceivedRecord], rows_max: int) -> tuple[dict[str, ReceivedRecord], bool]:
    """Return the newest record of up to `rows_max` names, oldest first, and whether there are more names."""
    newest: dict[str, ReceivedRecord] = {}
    deleted = 0  # how many of `newest` delete their name, and so take no row
    more = False
    for record in newest_first:
        if ending_in(record.attributes) == "clear":
            continue
        name = name_in(record.id, record.attributes.get("series", ""))
        other = newest.get(name)
        if other is None and len(newest) - deleted >= rows_max and not _deletes(record):
            more = True
            break
        if other is None or _rank(record) > _rank(other):
            newest[name] = record
            if _deletes(record):
                deleted += 1
            if other is not None and _deletes(other):
                deleted -= 1
    return {name: record for name, record in reversed(newest.items()) if not _deletes(record)}, more


def _deletes(record: ReceivedRecord) -> bool:
    return ending_in(record.attributes) == "delete"


def _rank(record: ReceivedRecord) -> tuple[int, str]:
    planned = record.attributes.get("planned", "")
    if planned.isdecimal():
        return int(planned), record.digest
    return record.time_stamp, record.digest
