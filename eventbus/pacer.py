"""Send a single record at once, but many records together. Peers and readers both get theirs this way."""

import math
from collections.abc import Callable

import trio

CROWDED_S = 0.001
"""If work arrives less than this many seconds after the last work, more is probably about to follow."""


class Pacer:
    """Do some work at once if there was none lately. Otherwise, first let the other tasks add theirs.

    Args:
        work: does all work that is waiting. It returns how many seconds must pass before its next call.
    """

    def __init__(self, work: Callable[[], float]) -> None:
        self._work = work
        self._clock = trio.current_time
        self._next_s = -math.inf
        self._bell = trio.Event()

    def ring(self) -> None:
        """Say that there is new work."""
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
