"""Event loop lag (`loop_lag` in `/v1/node`).

A task that becomes runnable waits for the current pass of the loop, so an instrument times each pass. The
usual method, a task that checks how late it wakes, misses most delays and wakes an idle node ten times a
second.
"""

from collections.abc import Callable

import msgspec
import trio

# `recent_ms` is the maximum of the current and the previous window of this length.
RECENT_S = 10.0

# An early warning: people notice only delays that are ten times as long.
LAG_MS_MAX = 50.0

# Run time between two readings of the CPU clock, each a system call. Also the error of `cpu_max_ms`.
CPU_READ_S = 0.002


class LagView(msgspec.Struct, frozen=True):
    """How long tasks in a node have to wait until they can run, because other tasks are running.

    Attributes:
        max_ms: the longest wait since the node started, in milliseconds.
        recent_ms: the longest wait in the last 10 to 20 s, in milliseconds.
        over_50_ms_total: how many waits were longer than 50 ms.
        cpu_max_ms: the longest time that tasks used the CPU without a pause, in milliseconds.
    """

    max_ms: float
    recent_ms: float
    over_50_ms_total: int
    cpu_max_ms: float


class LoopLag(trio.abc.Instrument):
    """`clock` is monotonic and `cpu_clock` is this thread's CPU time, both in seconds."""

    def __init__(self, clock: Callable[[], float], cpu_clock: Callable[[], float]) -> None:
        self._clock = clock
        self._cpu_clock = cpu_clock
        self._cpu_s, self._cpu_max_s = cpu_clock(), 0.0  # the last reading; the largest use of any pass
        self._unread_s = 0.0  # how long all passes since that reading took
        self._woke_s: float | None = None  # when this pass began
        self._window_s = clock()  # when the current window began
        # The longest pass since the start, in the previous window, and in the current window.
        self._max_s = self._before_s = self._now_s = 0.0
        self._over_total = 0

    def after_io_wait(self, timeout: float) -> None:
        self._woke_s = self._clock()

    def before_io_wait(self, timeout: float) -> None:
        if self._woke_s is None:
            return
        now_s = self._clock()
        pass_s = now_s - self._woke_s
        self._unread_s += pass_s
        if self._unread_s > CPU_READ_S:
            before_s, self._cpu_s, self._unread_s = self._cpu_s, self._cpu_clock(), 0.0
            self._cpu_max_s = max(self._cpu_max_s, min(self._cpu_s - before_s, pass_s))
        if now_s - self._window_s > RECENT_S:
            self._turn(now_s)
        if pass_s > self._now_s:
            self._now_s = pass_s
            self._max_s = max(self._max_s, pass_s)
        if pass_s * 1000 > LAG_MS_MAX:
            self._over_total += 1

    def view(self) -> LagView:
        now_s = self._clock()
        if now_s - self._window_s > RECENT_S:
            self._turn(now_s)
        recent_s = max(self._before_s, self._now_s)
        max_ms, recent_ms, cpu_ms = (round(s * 1000, 3) for s in (self._max_s, recent_s, self._cpu_max_s))
        return LagView(max_ms, recent_ms, self._over_total, cpu_ms)

    def _turn(self, now_s: float) -> None:
        self._before_s = self._now_s if now_s - self._window_s <= 2 * RECENT_S else 0.0
        self._now_s, self._window_s = 0.0, now_s
