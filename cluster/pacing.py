"""How soon to retry, and how often to log. The caller passes the time, in seconds of a monotonic clock."""

import math
from collections import OrderedDict
from collections.abc import Hashable

# Between two log lines of one kind, so that a stranger or a lasting fault cannot fill the disk.
LOG_EVERY_S = 60.0

# Any first pause has reached its longest by then, and a float cannot overflow.
_STEPS_MAX = 64


def backoff_s(failures: float, first_s: float, longest_s: float, factor: float = 2.0) -> float:
    """Return the pause after so many failures in a row: `first_s` after one, then `factor` times more."""
    return min(first_s * math.pow(factor, min(failures - 1, _STEPS_MAX)), longest_s)


class LogLimit:
    """Allows one log line for each key in `LOG_EVERY_S`, and at most `lines_max` for all keys together."""

    def __init__(self, lines_max: float = math.inf) -> None:
        self._lines_max = lines_max
        self._quiet_until_s = OrderedDict[Hashable, float]()  # the earliest first

    def allows(self, now_s: float, key: Hashable = None) -> bool:
        """Return whether to log now. If so, the line counts as written."""
        quiet = self._quiet_until_s
        while quiet and next(iter(quiet.values())) <= now_s:
            quiet.popitem(last=False)
        if key in quiet or len(quiet) >= self._lines_max:
            return False
        quiet[key] = now_s + LOG_EVERY_S
        return True
