"""Decide when an expired record may leave the disk, given that the wall clock may be wrong.

An expired record leaves the journal:

- within about 5 s if it has a TTL of its own or is a file, and otherwise within about a minute;
- not in the first `CLEAN_AFTER_S` of a node's life, because the clock or the TTL may be wrong;
- `CLEAN_AFTER_S` after a jump forward that ended it, unless the clock is set back by then. Waking from
  suspend counts as a jump;
- on neither node while a member disputes the clock. This holds for files too.
"""

import math
from collections import deque

# How long the wall clock is doubted after the start or a jump forward. Some machines boot with a wrong clock
# and get the time from the network within a minute or two.
CLEAN_AFTER_S = 600.0

# How long one call of `Grace.prolong` keeps all rows. The node repeats it every few seconds.
HOLD_S = 15.0

# A smaller step against the monotonic clock is jitter.
JUMP_MS_MIN = 2_000


class Grace:
    """Compares the wall clock with the monotonic clock. It does no I/O.

    Attributes:
        sure_ms: a Unix time that has passed even if the doubted readings were wrong; 0 if there is none.
        is_held: nothing may leave the disk, because the clock is in dispute.
        steady_from_ms: the wall time of the start or of the latest jump. A record stamped since then has
            really lived as long as the wall clock says, so it needs no grace.
    """

    def __init__(self, now_s: float, wall_ms: int) -> None:
        self.sure_ms = 0
        self.is_held = False
        self.steady_from_ms = wall_ms
        self._held_until_s = -math.inf
        self._offset_ms = wall_ms - now_s * 1000
        # Until when a reading is doubted, and the offset before it. A suspend looks like a jump, too.
        self._doubts = deque([(now_s + CLEAN_AFTER_S, -math.inf)])

    def prolong(self, now_s: float) -> None:
        """Doubt all readings for now, and restart the grace of those that were doubted already."""
        self._held_until_s = now_s + HOLD_S
        self._doubts = deque((now_s + CLEAN_AFTER_S, offset_ms) for _, offset_ms in self._doubts)

    def read(self, now_s: float, wall_ms: int) -> None:
        before_ms, self._offset_ms = self._offset_ms, wall_ms - now_s * 1000
        if abs(self._offset_ms - before_ms) >= JUMP_MS_MIN:
            self.steady_from_ms = wall_ms
            if self._offset_ms > before_ms:
                self._doubts.append((now_s + CLEAN_AFTER_S, before_ms))
        while self._doubts and self._doubts[0][0] <= now_s:
            self._doubts.popleft()
        self.is_held = now_s < self._held_until_s
        if self.is_held:
            self.sure_ms = 0
            return
        self.sure_ms = int(max(min([wall_ms, *(now_s * 1000 + offset for _, offset in self._doubts)]), 0))
