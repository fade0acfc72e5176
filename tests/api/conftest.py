"""A clock for tests whose server and clients share one event loop and have short time limits."""

import time

import pytest
import trio

STEP_S_MAX = 0.01


class SteadyClock(trio.abc.Clock):
    """Real time, except that a stall of the process counts as `STEP_S_MAX`.

    A stall stops the clients too, so on the real clock the server would find them too slow. The loop wakes
    twice in each step, so `wait_all_tasks_blocked` with a longer cushion never returns.
    """

    def __init__(self) -> None:
        self._now_s = self._read_s = time.monotonic()

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        before_s, self._read_s = self._read_s, time.monotonic()
        self._now_s += min(self._read_s - before_s, STEP_S_MAX)
        return self._now_s

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return min(deadline - self.current_time(), STEP_S_MAX / 2)  # a longer sleep would look like a stall


@pytest.fixture
def steady_clock() -> SteadyClock:
    """pytest-trio uses a clock only if it is an argument of the test."""
    return SteadyClock()
