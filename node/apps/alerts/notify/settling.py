"""How long a sender waits for `Delivered` entries on their way. Without them, it would repeat messages."""

from math import inf
from typing import Final

from cluster.engine.contacts import Contacts
from cluster.protocol.engine_io import Now
from node.apps.alerts.plans import firing

# The wait after this node has taken a place in line, or has lost the sender.
SETTLE_S: Final = 1.0

# The longest wait for comparisons and steady links. Links that keep breaking delay an alert, but no more.
COMPARING_S_MAX: Final = 60.0


class Settling:
    """The two waits of one rule: after a change of the line, and after a change of a link."""

    def __init__(self) -> None:
        self._settled_s = -inf  # when the wait after the last change of the line ends
        self._comparing_since_s = inf  # since when comparisons have held up a request

    def note_line_change(self, now: Now) -> None:
        self._settled_s = now.s + SETTLE_S

    def is_line_settled(self, now: Now) -> bool:
        return now.s >= self._settled_s

    def waits_for_comparison(self, contacts: Contacts, now: Now) -> bool:
        """Return whether a peer may hold `Delivered` entries that this node has yet to fetch.

        The first True starts the timer for `COMPARING_S_MAX`. It starts again after a sleep.
        """
        is_steady = firing.links_are_steady(contacts, now)
        if is_steady and all(firing.is_compared(peer, contacts, now) for peer in contacts.peers):
            self.reset_comparison_wait()
            return False
        self._comparing_since_s = max(min(self._comparing_since_s, now.s), contacts.slept_s)
        return now.s < self._comparing_since_s + COMPARING_S_MAX

    def reset_comparison_wait(self) -> None:
        """Stop the timer of `waits_for_comparison`, because it holds up no request of this node."""
        self._comparing_since_s = inf
