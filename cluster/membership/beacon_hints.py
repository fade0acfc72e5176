"""Hints: unverified addresses that are known only from beacons.

Anybody on the network can flood us with false ones. A real node repeats its beacon and most forgeries do not,
so above `NEW_HINTS_PER_S` an address must be heard twice. An attacker could repeat all ports of one host, so
each host has a quota.
"""

from collections import Counter
from collections.abc import Collection, Container
from dataclasses import dataclass

from cachetools import FIFOCache, LRUCache

from cluster.membership.dial_limits import Candidate
from cluster.token_bucket import TokenBucket

HINTS_MAX = 1024
# Without it, the ports of one host could fill the table in half a second.
HINTS_PER_HOST_MAX = 32

# Fills the table in 20 s.
NEW_HINTS_PER_S = 50.0

# 6 MB: six seconds of a flood of 10,000 new addresses a second.
HEARD_ONCE_MAX = 65_536

UNANSWERED_MAX = 64
# How long a node that cannot be dialled is reported after its last beacon. One beacon may be lost.
UNANSWERED_S = 75.0


@dataclass(slots=True)
class _Unanswered:
    address: str
    error: str
    heard_s: float | None  # None while a closed port may only mean that the node has ended


class Hints:
    def __init__(self) -> None:
        self._hints: dict[str, Candidate] = {}  # sorted by last beacon, the oldest first
        self._by_host: Counter[str] = Counter()
        self._dialled_s: LRUCache[str, float] = LRUCache(HINTS_MAX)  # when each host was dialled last
        self._heard_once: FIFOCache[str, bool] = FIFOCache(HEARD_ONCE_MAX)
        self._tokens = TokenBucket(NEW_HINTS_PER_S)
        # By node id. This outlives the hints, which are dropped after a few dials.
        self._unanswered: FIFOCache[bytes, _Unanswered] = FIFOCache(UNANSWERED_MAX)

    def __len__(self) -> int:
        return len(self._hints)

    def get(self, address: str) -> Candidate | None:
        return self._hints.get(address)

    def all(self) -> Collection[Candidate]:
        return self._hints.values()

    def on_beacon(self, address: str, node_id: bytes, next_s: float, now_s: float) -> Candidate | None:
        """Return the new hint, or None if the address is known or over a limit."""
        if unanswered := self._unanswered.get(node_id):
            unanswered.heard_s = now_s
        hint = self._hints.get(address)
        if hint is not None:
            hint.node_id, hint.heard = node_id, hint.heard + 1
            self._hints[address] = self._hints.pop(address)
            return None
        host = address.rpartition(":")[0]
        if self._by_host[host] >= HINTS_PER_HOST_MAX:
            return None
        again = self._heard_once.pop(address, False)
        if not again and not self._tokens.take(now_s):
            self._heard_once[address] = True
            return None
        if len(self._hints) >= HINTS_MAX:
            # Keep an address that is being dialled, because it counts towards the limits on dials.
            self.drop(next(a for a, c in self._hints.items() if not c.in_flight))
        self._by_host[host] += 1
        new = Candidate(address, node_id, beacon=True, heard=2 if again else 1, next_s=next_s)
        self._hints[address] = new
        return new

    def drop(self, address: str) -> Candidate | None:
        hint = self._hints.pop(address, None)
        if hint is not None:
            self._by_host[hint.host] -= 1
            if not self._by_host[hint.host]:
                del self._by_host[hint.host]
        return hint

    def dialled(self, hint: Candidate, now_s: float) -> None:
        self._dialled_s[hint.host] = now_s

    def failed(self, hint: Candidate, now_s: float) -> None:
        """Note the failed dial of a hint. A node that refused the link has answered."""
        node = hint.node_id or b""
        if hint.refused:
            self._unanswered.pop(node, None)
        elif known := self._unanswered.get(node):
            known.address, known.error = hint.address, hint.error
        else:
            self._unanswered[node] = _Unanswered(
                hint.address, hint.error, None if hint.port_closed else now_s
            )

    def reached(self, nodes: Container[bytes]) -> None:
        for node in [i for i in self._unanswered if i in nodes]:
            del self._unanswered[node]

    def unanswered(self, reached: Container[bytes], now_s: float) -> dict[str, str]:
        """Return one address of each node that sends beacons and cannot be dialled, with the error."""
        return {
            each.address: each.error
            for node, each in self._unanswered.items()
            if node not in reached and each.heard_s is not None and now_s - each.heard_s < UNANSWERED_S
        }

    def rank(self, hint: Candidate) -> tuple[float, int, float]:
        """Sort key for dials: the host that was tried longest ago, then its most often heard address."""
        return self._dialled_s.get(hint.host, 0.0), -hint.heard, hint.next_s
