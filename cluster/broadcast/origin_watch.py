"""Detect an origin that crashed in the middle of a broadcast.

A record's *origin* is the node that accepted it from a client. It follows each push with another one, or with
`Alive`. If neither comes, or its link ends, its peers announce its last records to each other
(docs/contributing/decisions/0017).
"""

from collections import deque
from collections.abc import Iterable

from cluster.protocol.messages import IHAVE_DIGESTS_MAX

# A machine that loses power closes no link, yet all nodes must have its records within a second.
ALIVE_AFTER_S = 0.35

# From the last push until the origin is presumed dead, on a LAN.
ORIGIN_SILENCE_S = 0.6


class OriginWatch:
    def __init__(self) -> None:
        self._digests: dict[bytes, deque[bytes]] = {}
        self._due_s: dict[bytes, float] = {}
        self.deadline_s: float | None = None  # when to call `silent` next

    def pushed(self, origin: bytes, digests: Iterable[bytes], due_s: float) -> None:
        """Note an origin's push. It is presumed dead if nothing follows until `due_s`."""
        if origin not in self._digests:
            # 150 kB. Older gaps are left to anti-entropy.
            self._digests[origin] = deque(maxlen=IHAVE_DIGESTS_MAX)
        self._digests[origin].extend(digests)
        self._due_s[origin] = due_s
        self.deadline_s = min(self._due_s.values())

    def stop_waiting(self, origin: bytes) -> None:
        """Cancel the timeout, but keep the digests in case the origin dies later."""
        self._due_s.pop(origin, None)
        self.deadline_s = min(self._due_s.values(), default=None)

    def pop(self, origin: bytes) -> Iterable[bytes]:
        self.stop_waiting(origin)
        return self._digests.pop(origin, ())

    def silent(self, now_s: float) -> list[bytes]:
        """Return the overdue origins. The caller must `pop` each."""
        return [origin for origin, due_s in self._due_s.items() if due_s <= now_s]
