"""Wait for room under a total limit and a limit for each address."""

from collections.abc import Callable

import trio

from cluster.address import counted_address

# Stands for the total limit where an address stands for its own. It is no valid address.
TOTAL = "*"


class WaitingRoom:
    """A release wakes one task for each limit, which wakes the next. So a crowd costs no time."""

    def __init__(self) -> None:
        self._lots: dict[str, trio.lowlevel.ParkingLot] = {}

    async def wait(self, address: str, full: Callable[[], str | None]) -> None:
        """Wait until `full` returns None instead of `address` or `TOTAL`. The caller takes the room."""
        key = None
        while (limit := full()) is not None:
            if key == TOTAL and limit != TOTAL:  # Another address may be able to use what was released.
                self.released(TOTAL)
            key = counted_address(limit)
            lot = self._lots.setdefault(key, trio.lowlevel.ParkingLot())
            try:
                await lot.park()
            finally:
                if not lot and self._lots.get(key) is lot:
                    del self._lots[key]
        self.released(address)

    def released(self, address: str) -> None:
        if self._lots:
            for key in (counted_address(address), TOTAL):
                if lot := self._lots.get(key):
                    lot.unpark()
