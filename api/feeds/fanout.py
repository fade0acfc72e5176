"""One task that writes to all readers that are waiting, in slices of time.

trio runs every task that is ready before it looks at the sockets again. To wake a task for each of a thousand
readers would therefore stall posts and pings, and cost far more than the writes. Keepalives take the same
path, because readers that got a record together fall silent together.
"""

import heapq
import math
import time
from collections import OrderedDict
from collections.abc import Iterable
from itertools import count
from typing import Final, Protocol

import trio

from eventbus import Wakeup

# Other tasks run after this much work.
SLICE_S: Final = 0.002

# What a reader's own task will need for a write. It counts towards the slice that wakes the task.
WOKEN_TASK_S: Final = 0.000_2

# Keepalives may be this late, so that those of many readers share one pass of the event loop.
TIMER_SLACK_S: Final = 0.05


class Recipient(Protocol):
    """A reader, as `Fanout` sees it. Times are those of trio's clock."""

    def deliver(self, now_s: float) -> bool:
        """Write what is due without blocking. Return False if the reader's task was woken for it."""
        ...

    def on_timer(self, now_s: float) -> None: ...


class Fanout:
    def __init__(self) -> None:
        self._queue: OrderedDict[Recipient, None] = OrderedDict()
        self._timers: list[tuple[float, int, Recipient]] = []  # a heap, whose numbers break ties
        self._numbers = count()
        self._wakeup = Wakeup()

    def enqueue(self, readers: Iterable[Recipient]) -> None:
        """Have `deliver` called soon. A reader that is in the queue already keeps its place."""
        for reader in readers:
            self._queue[reader] = None
        self._wakeup.notify()

    def set_timer(self, reader: Recipient, due_s: float) -> None:
        """Have `on_timer` called once."""
        heapq.heappush(self._timers, (due_s, next(self._numbers), reader))
        if self._timers[0][2] is reader:
            self._wakeup.notify()

    async def run(self) -> None:
        while True:
            self._work(trio.current_time())
            if self._queue:
                await trio.lowlevel.checkpoint()
                continue
            with trio.move_on_at(self._timers[0][0] + TIMER_SLACK_S if self._timers else math.inf):
                await self._wakeup.wait()

    def _work(self, now_s: float) -> None:
        end_s = time.perf_counter() + SLICE_S
        while self._timers and self._timers[0][0] <= now_s and time.perf_counter() < end_s:
            heapq.heappop(self._timers)[2].on_timer(now_s)
        while self._queue:
            reader, _ = self._queue.popitem(last=False)
            if not reader.deliver(now_s):
                end_s -= WOKEN_TASK_S
            if time.perf_counter() >= end_s:
                return
