"""Measure how long tasks that are ready to run have to wait (`loop_lag` in `/v1/node`).

The event loop runs all tasks that are ready, one after the other. This is one pass. A task that becomes ready
meanwhile waits until the pass ends.
"""

from collections.abc import Callable

import msgspec
import trio

RECENT_S = 10.0
"""The length, in seconds, of each period for which the node notes the longest delay of its event loop."""

# An early warning: people notice only delays that are ten times as long.
LAG_MS_MAX = 50.0
"""How many milliseconds a task may have to wait before the node counts this as a long delay."""

CPU_READ_S = 0.002
"""How many seconds tasks must have run before the node reads its CPU time again.

Each reading costs a system call. `cpu_max_ms` can be wrong by about this much.
"""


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


# The common method is a task that sleeps and checks how late it wakes up.
# It misses most delays and wakes an idle node ten times a second.
class LoopLag(trio.abc.Instrument):
    """Measures how long tasks have to wait until the event loop runs them.

    Args:
        clock: returns the time of a monotonic clock in seconds.
        cpu_clock: returns how many seconds of CPU time this thread has used.
    """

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
        """Note the time, because the event loop now begins to run tasks. trio calls this method."""
        self._woke_s = self._clock()

    def before_io_wait(self, timeout: float) -> None:
        """Measure how long this pass of the event loop has taken. trio calls this method."""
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
        """Return the longest time that a task has had to wait: since the node started, and recently."""
        now_s = self._clock()
        if now_s - self._window_s > RECENT_S:
            self._turn(now_s)
        recent_s = max(self._before_s, self._now_s)
        max_ms, recent_ms, cpu_ms = (round(s * 1000, 3) for s in (self._max_s, recent_s, self._cpu_max_s))
        return LagView(max_ms, recent_ms, self._over_total, cpu_ms)

    def _turn(self, now_s: float) -> None:
        """Start a new measuring period for the longest recent delay."""
        self._before_s = self._now_s if now_s - self._window_s <= 2 * RECENT_S else 0.0
        self._now_s, self._window_s = 0.0, now_s
