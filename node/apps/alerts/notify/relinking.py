"""After a time without a way out, wait for the links before sending an alarm.

When the line of a house is cut, its nodes miss the machines outside, and their jobs. They cannot send that.
When the line returns, a retry usually comes before the links do, which disprove it all. So a sender that
could not connect holds such alarms back. It sends what else waits, or else only probes. Once it gets a
connection, it waits until no watched machine is missing, or until each has been dialled again.

Such a sender also probes before any other notice. A request sets `last_sent` to `maybe`, so if the node died
while it tried to connect, people would get the recovery from an alert that has never left.
"""

from math import inf
from typing import Final

from cluster.membership.candidates import BACKOFF_S_MAX
from cluster.protocol.engine_io import Now
from cluster.registry.machines import Machines
from node.delivery.failure import Failure

RELINK_S_MAX: Final = BACKOFF_S_MAX + 5.0

# A failure to connect says nothing about the way out once it is older than any pause between retries.
_UNCONNECTED_S_MAX: Final = 180.0


class Relinking:
    """Whether this node has lately lacked a way to the service of one rule."""

    def __init__(self, machines: Machines) -> None:
        self._machines = machines
        self._unconnected_s = -inf  # when a request last got no connection, unless one has since
        self._reconnected_s = -inf  # when a request first got one after that

    def note_result(self, failure: Failure | None, now: Now) -> None:
        if failure is not None and failure.unconnected and failure.unreachable:
            self._unconnected_s = now.s
        elif self.is_unconnected(now):
            self._unconnected_s = -inf
            self._reconnected_s = now.s

    def reset(self) -> None:
        """Forget the failure, because another node has sent."""
        self._unconnected_s = -inf
        self._reconnected_s = -inf

    def is_unconnected(self, now: Now) -> bool:
        return now.s < self._unconnected_s + _UNCONNECTED_S_MAX

    def holds_alarms(self, now: Now) -> bool:
        """Return whether "late" and "down" must wait, because a link may yet disprove them."""
        if not self.is_unconnected(now) and now.s >= self._reconnected_s + RELINK_S_MAX:
            return False
        return any(each.value.down_after_ms and not each.is_present for each in self._machines.others())
