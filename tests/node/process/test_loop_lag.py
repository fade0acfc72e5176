"""How long the event loop was blocked: the longest time ever, and the longest recent time."""

import time

import trio
import trio.lowlevel

from node.process.loop_lag import LAG_MS_MAX, RECENT_S, LoopLag


class Hand:
    """A clock that the test moves."""

    def __init__(self) -> None:
        self.now_s = 100.0

    def __call__(self) -> float:
        return self.now_s


def run_pass(lag: LoopLag, clock: Hand, length_s: float) -> None:
    lag.after_io_wait(0)
    clock.now_s += length_s
    lag.before_io_wait(0)


def test_the_longest_pass_is_kept_and_a_recent_one_fades() -> None:
    """The recent maximum covers the last 10 to 20 seconds. The overall maximum never goes down."""
    clock = Hand()
    lag = LoopLag(clock, clock)
    lag.before_io_wait(0)  # measuring may start in the middle of a pass of the event loop
    run_pass(lag, clock, 0.040)
    run_pass(lag, clock, 0.090)
    assert (lag.view().max_ms, lag.view().recent_ms, lag.view().over_50_ms_total) == (90.0, 90.0, 1)
    clock.now_s += RECENT_S
    run_pass(lag, clock, 0.010)
    assert (lag.view().max_ms, lag.view().recent_ms) == (90.0, 90.0)
    clock.now_s += RECENT_S + 1
    assert (lag.view().max_ms, lag.view().recent_ms) == (90.0, 10.0)
    clock.now_s += 2 * RECENT_S + 1
    assert (lag.view().max_ms, lag.view().recent_ms, lag.view().over_50_ms_total) == (90.0, 0.0, 1)


def test_a_pass_counts_as_too_long_beyond_the_limit_only() -> None:
    """A pass of the event loop that takes exactly the limit does not count as too long."""
    clock = Hand()
    clock.now_s = 0.0
    lag = LoopLag(clock, clock)
    run_pass(lag, clock, LAG_MS_MAX / 1000)
    assert lag.view().over_50_ms_total == 0
    run_pass(lag, clock, LAG_MS_MAX / 1000 + 0.001)
    assert lag.view().over_50_ms_total == 1


async def test_a_task_that_holds_the_loop_shows() -> None:
    """A task blocks a real event loop for 60 ms, and the measurement shows it."""
    lag = LoopLag(time.perf_counter, time.thread_time)

    async def hold() -> None:
        end_s = time.thread_time() + 0.060
        while time.thread_time() < end_s:
            pass

    trio.lowlevel.add_instrument(lag)
    await trio.lowlevel.checkpoint()
    before = lag.view()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(hold)
    await trio.sleep(0.001)
    trio.lowlevel.remove_instrument(lag)
    assert lag.view().max_ms >= 60
    assert 60 <= lag.view().cpu_max_ms <= lag.view().max_ms + 1
    assert lag.view().over_50_ms_total > before.over_50_ms_total
