"""When to try again after a failure.

A node backs off alone, since another one may have a route. A service's `Retry-After` binds all nodes, so it
travels in the ticket.
"""

from math import inf
from typing import Final

from msgspec.structs import replace

from cluster.pacing import backoff_s
from cluster.protocol.engine_io import Now
from node.delivery.failure import Failure
from node.notify.notification_log import Delivered, Ticket

# The first pause and the longest in seconds, and the factor from one to the next.
BACKOFF: Final = (1.0, 60.0, 2.0)
RETRY_AFTER_S_MAX: Final = 6 * 3_600.0

_ERROR_CHARS_MAX: Final = 300


class RetryState:
    """The successes and failures of one rule.

    Attributes:
        last_success_ms: of any node; 0 if there was none.
        last_failure: the ticket with the latest failure of any node.
        own_failures: how many requests of this node have failed in a row.
    """

    def __init__(self) -> None:
        self.last_success_ms = 0
        self.last_failure: Ticket | None = None
        self.own_failures = 0
        self._retry_after_ms = 0  # until when the service wants no request from any node
        self._backoff_until_s = -inf
        self._blames_item = False  # this node's last failure was that of a deprioritized item

    # --- all nodes, from the log ------------------------------------------------------------------------

    def apply_ticket(self, ticket: Ticket) -> None:
        if ticket.error and (self.last_failure is None or self.last_failure.failed_at < ticket.failed_at):
            self.last_failure = ticket
        self._retry_after_ms = max(self._retry_after_ms, ticket.retry_at)

    def apply_receipt(self, receipt: Delivered) -> None:
        self.last_success_ms = max(self.last_success_ms, receipt.at)

    def is_paused_by_service(self, now: Now) -> bool:
        return now.wall_ms < self._retry_after_ms

    def success_time_ms(self, now: Now) -> int:
        """Return the time for a new receipt. It follows the last failure, even if that clock was ahead."""
        if self.last_failure is None:
            return now.wall_ms
        return max(now.wall_ms, self.last_failure.failed_at + 1)

    def with_failure(self, ticket: Ticket, failure: Failure, failing_since: int | None, now: Now) -> Ticket:
        """Return a new ticket with the failure in it. Its time follows the last success."""
        failed_at = max(ticket.taken, self.last_success_ms + 1)
        pause_ms = round(min(failure.pause_s, RETRY_AFTER_S_MAX) * 1000)
        return replace(
            ticket,
            error=failure.reason[:_ERROR_CHARS_MAX],
            failed_at=failed_at,
            failing_since=failing_since or failed_at,
            retry_at=now.wall_ms + pause_ms if pause_ms > 0 else 0,
        )

    # --- this node --------------------------------------------------------------------------------------

    def back_off(self, now: Now, *, blames_item: bool) -> None:
        self.own_failures += 1
        self._blames_item = blames_item
        self._backoff_until_s = now.s + backoff_s(self.own_failures, *BACKOFF)

    def reset_backoff(self) -> None:
        self.own_failures = 0
        self._backoff_until_s = -inf

    def is_backing_off(self, now: Now, *, has_other_item: bool) -> bool:
        """Return whether this node must still wait after its last failure.

        An item that the service refuses again and again holds up no other one. `has_other_item` says that
        the next item is not of that kind.
        """
        if self._blames_item and has_other_item:
            return False
        return now.s < self._backoff_until_s
