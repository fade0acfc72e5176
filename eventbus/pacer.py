"""Decide when to send records to peers and clients: immediately when idle, in batches when busy."""

import math
from collections.abc import Callable

import trio

CROWDED_S = 0.001
"""Work that arrives within this many seconds of the previous work is batched, as more is likely to come."""


class Pacer:
    """Call `work` immediately when idle. When busy, delay the call so that it handles a whole batch.

    Args:
        work: does all work that is waiting. It returns how many seconds must pass before its next call.
    """

    def __init__(self, work: Callable[[], float]) -> None:
        self._work = work
        self._clock = trio.current_time
        self._next_s = -math.inf
        self._bell = trio.Event()

    def ring(self) -> None:
        """Signal new work. The `work` callback runs immediately, or later if it has run very recently."""
        if self._bell.is_set():
            return
        if self._clock() < self._next_s + CROWDED_S:
            self._bell.set()
        else:
            self._next_s = self._work() + self._clock()

    async def run(self) -> None:
        """Do the work that `ring` has put off, until this task is cancelled."""
        # The same time as `trio.current_time`, in one call instead of three.
        self._clock = trio.lowlevel.current_clock().current_time
        while True:
            await self._bell.wait()
            if self._clock() < self._next_s:
                await trio.sleep_until(self._next_s)
            self._bell = trio.Event()
            self._next_s = self._work() + self._clock()
