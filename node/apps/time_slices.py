"""Bound by time how long a loop keeps other tasks waiting."""

import time
from typing import Final

import trio

SLICE_S: Final = 0.005


class TimeSlices:
    """Lets other tasks run during a loop whose steps are usually quick, but may be slow or many."""

    def __init__(self, slice_s: float = SLICE_S) -> None:
        self._slice_s = slice_s
        self._end_s = time.perf_counter() + self._slice_s

    async def checkpoint(self) -> None:
        """Let other tasks run if the current slice is used up."""
        if time.perf_counter() >= self._end_s:
            await trio.lowlevel.checkpoint()
            self._end_s = time.perf_counter() + self._slice_s
