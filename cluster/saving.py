"""Save state after each change, and retry when the disk fails."""

import math
from collections.abc import Awaitable, Callable

import trio

from eventbus.wakeup import Wakeup


class Saver:
    """Keeps one file up to date. Changes during a write lead to one more write.

    Args:
        on_error: gets the reason of a failed write, unless the write before failed for the same reason.

    Attributes:
        changed: notify it after each change.
        error: why the last write failed, if it did.
    """

    def __init__(
        self, on_error: Callable[[str], object] = lambda _: None, changed: Wakeup | None = None
    ) -> None:
        self.changed = changed or Wakeup()
        self.error = ""
        self._on_error = on_error

    async def run(
        self,
        save: Callable[[], Awaitable[object]],
        *,
        retry_s: float = math.inf,
        every_s: float = math.inf,
        gap_s: float = 0.0,
    ) -> None:
        """Call `save` after each change, until cancelled. It takes a copy of the state, and calls `write`.

        Without a change, it is called `retry_s` after a failed write, and after `every_s` at the latest.
        `gap_s` is the least time between two calls.
        """
        next_s = -math.inf
        while True:
            with trio.move_on_after(min(retry_s if self.error else math.inf, every_s)):
                await self.changed.take()
                if trio.current_time() < next_s:
                    await trio.sleep_until(next_s)
            await save()
            next_s = trio.current_time() + gap_s

    async def write(self, write: Callable[[], object]) -> bool:
        """Call `write` in a thread, and return False if it raises OSError.

        A cancel abandons the thread, so that a stalled disk cannot delay shutdown.
        """
        before = self.error
        try:
            await trio.to_thread.run_sync(write, abandon_on_cancel=True)
            self.error = ""
        except OSError as error:
            self.error = error.strerror or str(error)
            if self.error != before:
                self._on_error(self.error)
        return not self.error
