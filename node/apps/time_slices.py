"""Bound by time how long a loop keeps other tasks waiting."""

import time
from typing import Final

import trio

SLICE_S: Final = 0.005


class TimeSlices:
    """Lets other tasks run during a loop in which each step may read the disk."""

    def __init__(self) -> None:
        self._end_s = time.perf_counter() + SLICE_S

    async def checkpoint(self) -> None:
        """Let other tasks run if the current slice is used up."""
        if time.perf_counter() >= self._end_s:
            await trio.lowlevel.checkpoint()
            self._end_s = time.perf_counter() + SLICE_S
