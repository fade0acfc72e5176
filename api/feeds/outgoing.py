"""Bounds the memory of the chunks that clients have not accepted yet."""

from typing import Final

from api.access.counter import AddressCounter
from api.http.limits import KIB, MIB
from api.http.waiting import TOTAL, WaitingRoom

# Sent without regard to the limits, so that clients who do not read cannot delay an ordinary alert.
SMALL_BYTES_MAX: Final = 8 * KIB

# Each may be exceeded by one chunk.
OUTGOING_BYTES_MAX: Final = 128 * MIB
OUTGOING_BYTES_PER_ADDRESS_MAX: Final = 64 * MIB


class Outgoing:
    def __init__(self) -> None:
        self._held = AddressCounter()
        self._waiting = WaitingRoom()

    @property
    def total(self) -> int:
        return self._held.total

    def full(self, address: str) -> str | None:
        """See `WaitingRoom.wait`."""
        if self.total and self._held.count(address) >= OUTGOING_BYTES_PER_ADDRESS_MAX:
            return address
        return TOTAL if self.total >= OUTGOING_BYTES_MAX else None

    async def wait(self, address: str) -> None:
        await self._waiting.wait(address, lambda: self.full(address))

    def add(self, address: str, size: int) -> None:
        """A negative `size` releases."""
        self._held.change(address, size)
        if size < 0:
            self._waiting.released(address)
