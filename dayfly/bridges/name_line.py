"""The rules for the records of one name that wait for a receiver: their line.

A delivered value ends the earlier ones. So to try a value behind one that has just failed is a risk: if the
receiver recovers between the two tries, the first is lost. But it is also the only way past a value that
always fails. `Pace` keeps such tries rare, and rarest during a short failure.
"""

from typing import Final, NamedTuple

from dayfly.client import ReceivedRecord, Retraction
from node.delivery.failure import RETRY_PAUSE_S_MAX
from validator.floors import subject_of
from validator.series import Rank, ending_in, name_in, rank_in

# A probe can lose as many values as its reach. That is 1 at first, and grows fourfold in this time.
_REACH_GROWS_S: Final = 60.0

# However often new values come, they let a line spend only this share of the time on risky tries.
_RISKY_SHARE: Final = 0.01


class Pace:
    """When a line is probed, and how far. A new value also causes a probe.

    Attributes:
        due_s: the time of the next probe if no value comes. The pauses double.
    """

    def __init__(self, now_s: float) -> None:
        self._began_s = self._may_pass_s = self.due_s = now_s

    def reach(self, now_s: float) -> int:
        """Return how many records a probe may try behind a first one that fails."""
        if now_s < self._may_pass_s:
            return 0
        return 1 << 2 * int((now_s - self._began_s) / _REACH_GROWS_S)

    def note_failure(self, began_s: float, now_s: float) -> None:
        """Take note of a probe that had a reach, and has delivered nothing."""
        pause_s = min(max(now_s - self._began_s, 1.0), RETRY_PAUSE_S_MAX)
        self.due_s = now_s + pause_s
        self._may_pass_s = now_s + min(pause_s, (now_s - began_s) / _RISKY_SHARE)

    def note_delivery(self, now_s: float) -> None:
        self._may_pass_s = self.due_s = now_s


class Place(NamedTuple):
    """Where a value stands among those of its name."""

    rank: Rank
    time_stamp: int

    def outdates(self, other: Place) -> bool:
        """An alarm ranks by the check's last report, so a value can outrank it and yet be the older news."""
        return self.rank >= other.rank and self.time_stamp >= other.time_stamp


def is_value(record: ReceivedRecord) -> bool:
    """Return whether the record sets or deletes the value of its name."""
    return not isinstance(record, Retraction) and ending_in(record.attributes) != "clear"


def ends(record: ReceivedRecord, waiting: ReceivedRecord) -> bool:
    """Return whether a retry of `waiting` would undo the delivery of `record`."""
    if not isinstance(waiting, Retraction):
        is_rival = is_value(record) and name_of(record) == name_of(waiting)
        return is_rival and place_of(record).outdates(place_of(waiting))
    if isinstance(record, Retraction) or record.time_stamp <= waiting.time_stamp:
        return False
    return is_value(record) and waiting.name == line_of(record) if waiting.name else waiting.id == record.id


def retracts(retraction: Retraction, record: ReceivedRecord) -> bool:
    if isinstance(record, Retraction):
        return False
    if retraction.name:
        return retraction.name == line_of(record) and record.time_stamp <= retraction.time_stamp
    return retraction.id == record.id


def line_of(record: ReceivedRecord) -> str:
    """Return the key of a record's line: its name, shortened as in the retraction of a name."""
    if isinstance(record, Retraction) and record.name:
        return record.name
    return subject_of(name_of(record))


def name_of(record: ReceivedRecord) -> str:
    return name_in(record.id, record.attributes.get("series", ""))


def rank_of(record: ReceivedRecord) -> Rank:
    return rank_in(record.attributes, record.time_stamp, record.digest)


def place_of(record: ReceivedRecord) -> Place:
    return Place(rank_of(record), record.time_stamp)
