"""Detect that a node has died before it could send its latest records to all its peers.

The *origin* of a record is the node to which a client posted it. While the origin responds, its peers only
remember its latest records. They announce these records to each other if the origin disconnects or stops
responding (docs/decisions/0017).
"""

from collections import deque
from collections.abc import Iterable

from cluster.protocol.messages import IHAVE_DIGESTS_MAX

# A machine that loses power ends no link. All other nodes must still have its records within a second, and
# these two times leave a third of a second for that. The first is not a round number, so that pings do not
# always cross the records of a client that posts at regular intervals.
ORIGIN_QUIET_S = 0.37
"""If a peer sends no further record for this many seconds, we ping it to see whether it is still alive."""

ORIGIN_ANSWER_S = 0.3
"""How many seconds a peer has to answer a ping before we announce its latest records to other nodes."""


class OriginWatch:
    """Remember the latest records from each peer, and check that a peer is alive when it stops sending."""

    def __init__(self) -> None:
        self._digests: dict[bytes, deque[bytes]] = {}
        self._due_s: dict[bytes, float] = {}
        self._pinged: set[bytes] = set()
        self.deadline_s: float | None = None  # when to call `tick` next

    def pushed(self, origin: bytes, digests: Iterable[bytes], now_s: float) -> None:
        """Remember the hashes of new records that `origin` is sending to all nodes."""
        if origin not in self._digests:
            # They take 150 kB. If a node lacks even older records, pings find that out.
            self._digests[origin] = deque(maxlen=IHAVE_DIGESTS_MAX)
        self._digests[origin].extend(digests)
        self._pinged.discard(origin)
        self._wait(origin, now_s + ORIGIN_QUIET_S)

    def answered(self, origin: bytes) -> None:
        """Note that a peer has answered our last ping. Keep its records, because others may lack them."""
        if origin in self._pinged:
            self._stop_waiting(origin)

    def pop(self, origin: bytes) -> Iterable[bytes]:
        """Stop watching a peer, and return the hashes of its last records."""
        self._stop_waiting(origin)
        return self._digests.pop(origin, ())

    def tick(self, now_s: float) -> tuple[list[bytes], list[bytes]]:
        """Return the peers to ping now, and those that have not answered. Call `pop` for the latter."""
        due = [origin for origin, due_s in self._due_s.items() if due_s <= now_s]
        silent = [origin for origin in due if origin in self._pinged]
        quiet = [origin for origin in due if origin not in self._pinged]
        for origin in quiet:
            self._pinged.add(origin)
            self._wait(origin, now_s + ORIGIN_ANSWER_S)
        return quiet, silent

    def _stop_waiting(self, origin: bytes) -> None:
        self._pinged.discard(origin)
        self._due_s.pop(origin, None)
        self.deadline_s = min(self._due_s.values(), default=None)

    def _wait(self, origin: bytes, until_s: float) -> None:
        self._due_s[origin] = until_s
        self.deadline_s = min(self._due_s.values())
