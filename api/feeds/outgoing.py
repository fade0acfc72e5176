"""Bounds the memory of the chunks that clients have not accepted yet."""

from collections import Counter
from typing import Final

from api.http.limits import KIB, MIB
from api.http.waiting import TOTAL, WaitingRoom
from cluster.address import counted_address

# Sent without regard to the limits, so that clients who do not read cannot delay an ordinary alert.
SMALL_BYTES_MAX: Final = 8 * KIB

# Each may be exceeded by one chunk.
OUTGOING_BYTES_MAX: Final = 128 * MIB
OUTGOING_BYTES_PER_ADDRESS_MAX: Final = 64 * MIB


class Outgoing:
    def __init__(self) -> None:
        self.total = 0
        self._by_address = Counter[str]()
        self._waiting = WaitingRoom()

    def full(self, address: str) -> str | None:
        """See `WaitingRoom.wait`."""
        if self.total and self._by_address[counted_address(address)] >= OUTGOING_BYTES_PER_ADDRESS_MAX:
            return address
        return TOTAL if self.total >= OUTGOING_BYTES_MAX else None

    async def wait(self, address: str) -> None:
        await self._waiting.wait(address, lambda: self.full(address))

    def add(self, address: str, size: int) -> None:
        """A negative `size` releases."""
        key = counted_address(address)
        self.total += size
        self._by_address[key] += size
        if not self._by_address[key]:
            del self._by_address[key]
        if size < 0:
            self._waiting.released(address)
