"""A wall clock for the process of a node, as `constants["time.time_ns"]`."""

import time


def offset_time_ns(offset_file):
    """Return the real time, plus the seconds that the file holds."""
    return time.clock_gettime_ns(time.CLOCK_REALTIME) + int(offset_file.read_text()) * 10**9
