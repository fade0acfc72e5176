"""Bound the memory of the bytes that clients have not accepted yet.

A node has two budgets: one for subscribers, long polls included, and one for all other readers. So stalled
readers of pages cannot delay a feed.

Whoever finds room may take any amount, so a limit may be exceeded by one chunk or response. That holds only
if no other task runs between the check and the taking. Whoever finds no room must drop its bytes before it
waits, and make them again afterwards.
"""

from typing import Final

from api.access.counter import AddressCounter
from api.http.limits import KIB, MIB
from api.http.waiting import TOTAL, WaitingRoom

# A subscriber is sent this much without regard to the limits, so that clients who do not read cannot delay an
# ordinary alert.
SMALL_BYTES_MAX: Final = 8 * KIB

SEND_BYTES_MAX: Final = 128 * MIB
SEND_BYTES_PER_ADDRESS_MAX: Final = 64 * MIB


class SendBudget:
    """Counts the bytes that wait for clients, in all and for each address."""

    def __init__(self) -> None:
        self._held = AddressCounter()
        self._waiting = WaitingRoom()

    @property
    def total(self) -> int:
        return self._held.total

    def full(self, address: str, own_bytes: int = 0) -> str | None:
        """Return the limit that is reached, `address` or `TOTAL`, or else None.

        The `own_bytes` that the caller holds already do not count.
        """
        if self.total and self._held.count(address) - own_bytes >= SEND_BYTES_PER_ADDRESS_MAX:
            return address
        return TOTAL if self.total - own_bytes >= SEND_BYTES_MAX else None

    async def wait(self, address: str) -> None:
        await self._waiting.wait(address, lambda: self.full(address))

    def add(self, address: str, size: int) -> None:
        """Count `size` more bytes. A negative `size` releases them."""
        self._held.change(address, size)
        if size < 0:
            self._waiting.released(address)
