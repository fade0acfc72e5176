"""Bound the number of unfinished handshakes.

A handshake may take long on a slow link. If a full table refused newcomers, a few silent strangers could keep
every peer out for that long. So an older handshake ends instead.
"""

from collections import Counter
from collections.abc import Generator
from contextlib import contextmanager
from dataclasses import dataclass

import trio

from cluster.membership.peers import LINKS_MAX

# In each direction. After a server's restart all its sites dial at once, and must not displace each other.
HANDSHAKES_MAX = LINKS_MAX

# A part of the total, so that one host (or /64) displaces only its own connections.
HANDSHAKES_PER_ADDRESS_MAX = 32


@dataclass(slots=True, eq=False)
class Slot:
    address: str
    scope: trio.CancelScope
    is_authenticated: bool = False


class Slots:
    def __init__(self) -> None:
        self._taken: list[Slot] = []  # the oldest first

    @contextmanager
    def take(self, address: str) -> Generator[Slot]:
        """Hold a slot. The block is cancelled if it has to yield."""
        self._make_room(address)
        with trio.CancelScope() as scope:
            slot = Slot(address, scope)
            self._taken.append(slot)
            try:
                yield slot
            finally:
                if slot in self._taken:
                    self._taken.remove(slot)

    def cancel_rivals(self, winner: Slot) -> None:
        """End the other handshakes with the same address."""
        for slot in self._taken:
            if slot.address == winner.address and slot is not winner:
                slot.scope.cancel()

    def _make_room(self, address: str) -> None:
        """At a limit, end the oldest unauthenticated handshake of the address that has the most."""
        counts = Counter(slot.address for slot in self._taken)
        if counts[address] >= HANDSHAKES_PER_ADDRESS_MAX:
            candidates = [slot for slot in self._taken if slot.address == address]
        elif len(self._taken) >= HANDSHAKES_MAX:
            candidates = self._taken
        else:
            return
        oldest = min(candidates, key=lambda slot: (slot.is_authenticated, -counts[slot.address]))
        self._taken.remove(oldest)
        oldest.scope.cancel()
