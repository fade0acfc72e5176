"""The sleep of a task that has work at a certain time, and whenever some state changes."""

import trio

from eventbus.wakeup import Wakeup


class Timer:
    """One task sleeps on it, and anybody may wake that task.

    A task that waits only on a timer also runs in the simulators, which pass it one of their own.
    """

    def __init__(self) -> None:
        self._wakeup = Wakeup()

    def wake(self) -> None:
        """End the sleep. If the task is busy, its next sleep ends at once."""
        self._wakeup.notify()

    async def sleep(self, seconds: float) -> None:
        with trio.move_on_after(seconds):
            await self._wakeup.peek()
        self._wakeup.pending = False  # Also after a timeout, the work that follows covers every `wake`.
