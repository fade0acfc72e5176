"""What all clients of a node share, and the part of it that one address may hold."""

from collections.abc import Generator
from contextlib import contextmanager

from api.access.counter import AddressCounter
from api.errors import Problem


def share_of(total_max: int, at_least: int = 1) -> int:
    """Return how much of a pool one address may take.

    One address may be a proxy for nearly all clients, so it gets most of a pool. `at_least` is what one
    request may need.
    """
    return max(total_max * 3 // 4, at_least)


class Crowded(Problem):
    """A request is refused only because other requests hold what it needs. The server logs and counts it."""


class Pool(AddressCounter):
    """Limits an amount in total and for each client address.

    Args:
        what: follows the number in error messages, such as "uploads at once".
        setting: the setting that changes `total_max`, if there is one.
    """

    __slots__ = ("_address_max", "_node", "_retry", "_total_max", "_what")

    def __init__(
        self, what: str, total_max: float, address_max: int, *, setting: str = "", retry_s: int = 1
    ) -> None:
        super().__init__()
        self._what = what
        self._total_max = total_max
        self._address_max = address_max
        self._node = f"this node ({setting})" if setting else "this node"
        self._retry = {"retry-after": str(retry_s)}

    def refusal(self, address: str, amount: int = 1) -> str:
        """Return why `amount` more does not fit, or an empty text."""
        if self.total + amount > self._total_max:
            most = self._total_max
            where = self._node
        elif self.count(address) + amount > self._address_max:
            most = self._address_max
            where = "one address"
        else:
            return ""
        return f"{most} {self._what} are the maximum for {where}; try again soon"

    def check(self, address: str, amount: int = 1, code: str = "busy") -> None:
        """Raise Problem with `code` if `amount` more does not fit."""
        if amount > 0 and (detail := self.refusal(address, amount)):
            raise Crowded(code, detail, dict(self._retry))

    @contextmanager
    def hold(self, address: str, amount: int = 1, code: str = "busy") -> Generator[None]:
        """Count `amount` for the `with` block. Raises Problem as `check` does."""
        self.check(address, amount, code)
        self.change(address, amount)
        try:
            yield
        finally:
            self.change(address, -amount)
