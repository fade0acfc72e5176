"""Virtual time for tests whose server and clients share one event loop and talk over real sockets."""

import pytest
import trio

STEP_S = 0.005
TASK_STEP_S = 0.000_01  # without it, a task that never waits would never reach its limit


class VirtualClock(trio.abc.Clock, trio.abc.Instrument):
    """Time that moves when the loop has waited and no task has woken, and by `TASK_STEP_S` when one runs.

    Work is counted, not timed, so neither a slow machine nor a stall can use up a limit. For the same reason
    this clock cannot show that code blocks the loop: measure CPU time for that.

    trio's `MockClock` jumps to the next deadline, even while a thread or the kernel is about to answer. This
    clock moves in steps and waits for each in real time. The steps wake the loop, so `wait_all_tasks_blocked`
    with a cushion above `STEP_S` never returns.

    The kernel keeps real time. A test that works for long while a client does not read must therefore raise
    `vanished_timeout_s`, or the kernel ends that connection before the server does.
    """

    def __init__(self) -> None:
        self._now_s = 0.0
        self._wait_ends_s: float | None = None  # None once a task has run since the wait began

    def start_clock(self) -> None:
        trio.lowlevel.add_instrument(self)

    def current_time(self) -> float:
        return self._now_s

    def jump(self, seconds: float) -> None:
        self._now_s += seconds

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._now_s += TASK_STEP_S
        self._wait_ends_s = None

    def deadline_to_sleep_time(self, deadline: float) -> float:
        if self._wait_ends_s is not None:
            self._now_s = self._wait_ends_s
        self._wait_ends_s = max(self._now_s, min(deadline, self._now_s + STEP_S))
        return self._wait_ends_s - self._now_s


@pytest.fixture
def virtual_clock() -> VirtualClock:
    """pytest-trio uses a clock only if it is an argument of the test."""
    return VirtualClock()
