"""When the driver calls the scheduler next."""

from collections.abc import Callable
from math import inf


class NextTick:
    """Lets the parts of the scheduler wake the driver early.

    Attributes:
        at_ms: when the driver's sleep ends by itself. `Scheduler.wait_s` sets it.
    """

    def __init__(self) -> None:
        self.at_ms = inf
        self._listeners: list[Callable[[], None]] = []

    def listen(self, end_sleep: Callable[[], None]) -> None:
        """Add the function with which a driver ends its sleep."""
        self._listeners.append(end_sleep)

    def wake(self) -> None:
        for end_sleep in self._listeners:
            end_sleep()

    def wake_by(self, at_ms: int) -> None:
        """Wake the driver if it would sleep past this time."""
        if at_ms < self.at_ms:
            self.wake()
