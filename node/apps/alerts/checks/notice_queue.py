"""The notices that follow from a record: the recoveries after values.

They arise in a listener of the bus, which must not store anything. So they wait here for the next tick.
"""

from collections import deque

from node.admission import Admission, PostResult
from node.apps.alerts.plans.plan import RETRY_MS, Draft


class NoticeQueue:
    def __init__(self, admission: Admission) -> None:
        self._admission = admission
        self._drafts = deque[Draft]()
        self._store_full_at_ms = 0  # when the store last had no room; `RETRY_MS` later comes the next try

    def __len__(self) -> int:
        return len(self._drafts)

    def add(self, draft: Draft) -> None:
        self._drafts.append(draft)

    def is_ready(self, wall_ms: int) -> bool:
        """Return whether `store_all` has something to try now."""
        is_backing_off = self._store_full_at_ms <= wall_ms < self._store_full_at_ms + RETRY_MS
        return bool(self._drafts) and not is_backing_off

    def store_all(self, wall_ms: int) -> None:
        """Store the notices in order. Those for which the store has no room stay queued."""
        while self.is_ready(wall_ms):
            if self._admission.store_own(*self._drafts[0], wall_ms).result is PostResult.FULL:
                self._store_full_at_ms = wall_ms
                return
            self._drafts.popleft()
