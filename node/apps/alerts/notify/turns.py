"""How many Apprise processes may live at once, so that slow services do not use up the node's memory.

A sender waits for its turn before it chooses a job. So the wait is no failure and counts against no timeout,
and the job leaves out what was retracted or sent by another node meanwhile. A silent service holds its turn
until the read times out, after 15 s. `notify add` and `notify test` wait too, but get the next turn.
"""

from collections.abc import Callable
from typing import Final

# So many may run however little memory is left. With one, a single service that hangs would delay all others.
PROCESSES_MIN: Final = 2

# A process has up to 42 MiB of its own. The rest is for the kernel's tables, and for shared libraries.
PROCESS_BYTES: Final = 48 * 2**20

# A sender whose request has failed counts as served this much later. So working destinations go before those
# that hang, but not for ever.
FAILED_LATER_S: Final = 120.0


class Turns:
    """The holders of a turn. Each runs one Apprise process at a time.

    Args:
        spare_bytes: returns the memory for all processes together, or None if no limit is known.

    Attributes:
        holders: in the order of their arrival. A sender joins only if a turn `is_free`. Adding a destination
            joins at once, so that it gets the next turn, and waits until it `may_run`.
    """

    def __init__(self, spare_bytes: Callable[[], int | None]) -> None:
        self.holders: list[object] = []
        self._spare_bytes = spare_bytes

    def is_free(self) -> bool:
        return self._fit(len(self.holders) + 1)

    def has_two_free(self) -> bool:
        """Return whether a turn can be taken, and still leave one for a new alert."""
        return self._fit(len(self.holders) + 2)

    def may_run(self, holder: object) -> bool:
        return self._fit(self.holders.index(holder) + 1)

    def _fit(self, count: int) -> bool:
        if count <= PROCESSES_MIN:
            return True
        spare_bytes = self._spare_bytes()
        return spare_bytes is None or count * PROCESS_BYTES <= spare_bytes
