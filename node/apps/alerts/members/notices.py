"""The records under `nodes/NAME`. Each follows from an `Absence`, so that all nodes make the same one."""

from collections.abc import Iterable, Sequence
from hashlib import sha256
from typing import Annotated, Final

from msgspec import Meta, Struct

from cluster.registry.machines import Name, TimeMs
from node.apps.alerts.plans.plan import Draft
from node.inputs.duration import rough_duration_text
from node.inputs.names import join_names
from node.names.new_id import has_entropy, make_id
from validator import FUTURE_MS_MAX, write_label
from validator.series import DOWN_TAG, RECOVERED_TAG, value_id
from validator.stored_time import is_from_the_future

PREFIX: Final = "nodes/"
DOWN_ATTRIBUTES: Final = {"priority": "high", "tags": DOWN_TAG}

# The end of the text by which a machine reports itself, because it misses several others.
LOST_CONTACT: Final = "has lost contact with all other machines"
# The end of the only recovery that is news even without a notice before it.
NEW_DISK: Final = "is back, with a new disk"

_SUSPECTS_NAMED_MAX: Final = 3


class Absence(Struct, frozen=True):
    """The value of `absence/ID` and of `notice/ID`.

    Attributes:
        name: the member's, with four digits of its id if another member has it too.
        since: when the observer began to miss it.
        unseen: the observer did not see it go, so it may have been missing for longer.
        due_at: the time stamp of the notice.
    """

    name: Name
    since: TimeMs
    unseen: bool
    due_at: TimeMs
    text: Annotated[str, Meta(min_length=1)]


def series_name(machine: str) -> str:
    """Return the name of a machine's notices. With a slash in it, they would leave the topic `nodes`."""
    return PREFIX + machine.replace("/", "-")


def series_names(member_id: str, machine: str) -> tuple[str, str]:
    """Return the names that a member's notices can have: alone with its name, and beside a namesake."""
    return series_name(machine), series_name(f"{machine[:64]}-{member_id[:4]}")


def lost_contact_text(name: str, suspects: Sequence[str]) -> str:
    """Return the text by which a machine reports itself. The death of `suspects` would look the same."""
    text = f"{name} {LOST_CONTACT}"
    if not suspects:
        return text
    verb = "is" if len(suspects) == 1 else "are"
    return f"{join_names(suspects, _SUSPECTS_NAMED_MAX)} {verb} down, or {text}"


def down_notice(member_id: str, absence: Absence) -> Draft:
    return _draft(member_id, absence.name, absence.due_at, absence.text, DOWN_ATTRIBUTES, absence.due_at)


def stamp_after(last_ms: int, wall_ms: int) -> int:
    """Return the time stamp for the notice after the last one, which a faster clock may have stamped."""
    if is_from_the_future(last_ms, wall_ms):
        return wall_ms
    return max(wall_ms, min(last_ms + 1, wall_ms + FUTURE_MS_MAX))


def back_notice(member_id: str, absence: Absence, wall_ms: int, name: str) -> Draft:
    """Return the notice that a member, now called `name`, is back.

    Its id does not depend on `wall_ms`, so it comes once.
    """
    time_stamp = stamp_after(absence.due_at, wall_ms)
    span = rough_duration_text(time_stamp - absence.since)
    if absence.unseen:
        span = f"more than {span}"
    text = f"{absence.name} is back"
    if absence.text.endswith(LOST_CONTACT):  # It has run all along, and the others may have been off.
        text += " in contact with other machines"
    if absence.since <= time_stamp:  # Otherwise it was noted by a clock that was ahead.
        text += f" after {span}"
    if series_name(absence.name) not in series_names(member_id, name):  # It may be a copy of the disk.
        text += f", under the name {name}"
    return _draft(member_id, absence.name, absence.due_at + 1, text, {"tags": RECOVERED_TAG}, time_stamp)


def new_disk_notice(old_id: str, name: str, replaced_ms: int, time_stamp: int) -> Draft:
    """Return the notice that a machine has retired its earlier member. Its id is the same at any time."""
    text = f"{name} {NEW_DISK}"
    return _draft(f"{old_id} replaced", name, replaced_ms, text, {"tags": RECOVERED_TAG}, time_stamp)


def is_notice_id(id: str, member_ids: Iterable[str], old_ids: Iterable[str]) -> bool:
    """Return whether a notice about one of these members, or of these replaced disks, can have this id."""
    subjects = (*member_ids, *(f"{old_id} replaced" for old_id in old_ids))
    return any(has_entropy(id, _entropy(subject)) for subject in subjects)


def _entropy(member_id: str) -> int:
    return int.from_bytes(sha256(member_id.encode()).digest())


def _draft(
    member_id: str, name: str, id_ms: int, text: str, attributes: dict[str, str], time_stamp: int
) -> Draft:
    token = make_id(id_ms, _entropy(member_id))
    id, series = value_id(series_name(name), token)
    return Draft(id, text, write_label(attributes | {"series": series}), time_stamp)
