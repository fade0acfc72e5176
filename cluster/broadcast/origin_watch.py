"""Detect that a node has died before it could send its latest records to all its peers.

The *origin* of a record is the node to which a client posted it. Soon after each record, the origin sends
another one, or says that it is still alive. If it does neither, or if its link ends, its peers announce its
latest records to each other (docs/decisions/0017).
"""

from collections import deque
from collections.abc import Iterable

from cluster.protocol.messages import IHAVE_DIGESTS_MAX

ALIVE_AFTER_S = 0.35
"""If a node has sent no further record for this many seconds, it tells its peers that it is still alive."""

# A machine that loses power ends no link. All other nodes must still have its records within a second.
ORIGIN_SILENCE_S = 0.6
"""If a peer sends a record and then no sign of life for this many seconds, we assume that it has died."""


class OriginWatch:
    """Remember the latest records from each peer, and detect a peer that may have died while sending them."""

    def __init__(self) -> None:
        self._digests: dict[bytes, deque[bytes]] = {}
        self._due_s: dict[bytes, float] = {}
        self.deadline_s: float | None = None  # when to call `silent` next

    def pushed(self, origin: bytes, digests: Iterable[bytes], now_s: float) -> None:
        """Remember the hashes of new records that `origin` is sending to all nodes."""
        if origin not in self._digests:
            # They take 150 kB. If a node lacks even older records, pings find that out.
            self._digests[origin] = deque(maxlen=IHAVE_DIGESTS_MAX)
        self._digests[origin].extend(digests)
        self._due_s[origin] = now_s + ORIGIN_SILENCE_S
        self.deadline_s = min(self._due_s.values())

    def stop_waiting(self, origin: bytes) -> None:
        """Cancel the timeout for the next message from the peer `origin`.

        Keep the hashes of its latest records. If the peer dies later, we announce them to other nodes.
        """
        self._due_s.pop(origin, None)
        self.deadline_s = min(self._due_s.values(), default=None)

    def pop(self, origin: bytes) -> Iterable[bytes]:
        """Stop watching a peer, and return the hashes of its latest records."""
        self.stop_waiting(origin)
        return self._digests.pop(origin, ())

    def silent(self, now_s: float) -> list[bytes]:
        """Return the peers that sent a record and then stayed silent for too long. They may have died.

        The caller must call `pop` for each of them.
        """
        return [origin for origin, due_s in self._due_s.items() if due_s <= now_s]
