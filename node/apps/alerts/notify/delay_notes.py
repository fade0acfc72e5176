"""The note by which a late message says that it is late, and how long its alert has been open."""

from typing import Final

from node.apps.alerts.notify.backlog import Item
from node.apps.alerts.notify.current_states import CurrentState
from node.inputs.duration import rough_duration_text
from validator.series import REMINDER_TAG, is_planned, tags_in

# A message that is older says so. Clocks may differ by less.
DELAYED_MS: Final = 120_000


def for_record(item: Item, current: CurrentState | None, wall_ms: int) -> str:
    """Return the note for a record, or "" if it needs none. `current` is None unless it is a notice."""
    delay_ms = wall_ms - item.time_stamp
    is_delayed = delay_ms > DELAYED_MS
    delay = f"delayed by {rough_duration_text(delay_ms)}" if is_delayed else ""
    if current is None or item.notice is None or item.change is None or item.change.state == "up":
        return delay
    if REMINDER_TAG in tags_in(item.notice.attributes):  # Its text says how long the alert has been open.
        return delay
    lasted_ms = wall_ms - current.since_ms
    if current.state == item.change.state and is_planned(item.notice) and lasted_ms > DELAYED_MS:
        # An alarm that is due for longer than a record lives has a later time stamp, which hides its delay.
        return f"delayed; {_lasted(current, wall_ms)}"
    if not is_delayed or current.is_gone:
        return delay
    if current.state == "up":
        return f"{delay}; now over"
    if abs(lasted_ms - delay_ms) <= DELAYED_MS:
        return f"delayed; {_lasted(current, wall_ms)}"
    return f"{delay}; {_lasted(current, wall_ms)}"


def for_correction(current: CurrentState, cut_off: str, wall_ms: int) -> str:
    """Return the note for a correction. `cut_off` is this machine's name if it reaches no watched one."""
    if current.state in ("up", "ill"):
        return ""
    note = f"delayed; {_lasted(current, wall_ms)}"
    # A failure is certain, and the notice about a machine may have the doubt already.
    if cut_off and current.state != "failed" and cut_off not in current.text.split():
        return f"{note}, or {cut_off} is cut off"
    return note


def _lasted(current: CurrentState, wall_ms: int) -> str:
    word = "failing" if current.state == "failed" else current.state
    return f"{word} for {rough_duration_text(wall_ms - current.since_ms)}"
