"""The system's clocks. In a running node, only this module reads the wall clock.

All other code is passed the time or a clock.
"""

import time
from collections.abc import Callable

import trio

from cluster.protocol.engine_io import Now


def system_clock() -> Now:
    return Now(trio.current_time(), _wall_ms())


def system_wall_ms() -> int:
    """Return the wall clock for commands, which lack the event loop that `system_clock` needs."""
    return _wall_ms()


def wall_clock_of(clock: Callable[[], Now]) -> Callable[[], int]:
    """Return a function that reads only the wall time of a clock."""
    # Hot path: each record reads the wall clock more than once, and rarely needs the monotonic one.
    return _wall_ms if clock is system_clock else lambda: clock().wall_ms


def _wall_ms() -> int:
    return time.time_ns() // 1_000_000
