"""Count what each client holds at the moment: connections, feeds, transfers or bytes."""

import math

from cluster.address import counted_address


class AddressCounter:
    """Counts by `counted_address`, so one IPv6 network is one client.

    An address is forgotten at zero, which bounds the memory by what is open.
    """

    __slots__ = ("_counts", "total")

    def __init__(self) -> None:
        self._counts: dict[str, int] = {}
        self.total = 0

    def __len__(self) -> int:
        return len(self._counts)

    def count(self, address: str) -> int:
        return self._counts.get(counted_address(address), 0)

    def add(self, address: str, limit: float = math.inf) -> bool:
        """Return False, and count nothing, if the address is at `limit`."""
        if self.count(address) >= limit:
            return False
        self.change(address, 1)
        return True

    def remove(self, address: str) -> None:
        self.change(address, -1)

    def change(self, address: str, amount: int) -> None:
        """Add `amount` to the count of an address. A negative `amount` releases."""
        host = counted_address(address)
        if count := self._counts.pop(host, 0) + amount:
            self._counts[host] = count
        self.total += amount
