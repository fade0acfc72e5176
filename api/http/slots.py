"""Concurrency limits for uploads, downloads and large bodies."""

from collections.abc import Generator
from contextlib import contextmanager

import trio

from api.access.pool import Pool
from api.http.waiting import TOTAL, WaitingRoom


class Slots:
    """Limits concurrent transfers, in total and per client address. Each transfer takes `size` slots.

    Args:
        what: a plural noun for error messages, such as "uploads".
        setting: the setting that changes `total_max`, if there is one.
    """

    def __init__(self, what: str, total_max: int, address_max: int, setting: str = "") -> None:
        self._taken = Pool(f"{what} at once", total_max, address_max, setting=setting, retry_s=2)
        self._address_max = address_max
        self._waiting = WaitingRoom()

    async def wait(self, address: str, wait_s: float, size: int = 1) -> None:
        """Wait at most `wait_s` for free slots. To get them, call `one` before the next checkpoint."""
        if wait_s > 0:
            with trio.move_on_after(wait_s):
                await self._waiting.wait(address, lambda: self._full(address, size))

    @contextmanager
    def one(self, address: str, code: str = "too-many", size: int = 1) -> Generator[None]:
        """Hold the slots of one transfer for the `with` block. Raises Problem with `code` if none is free."""
        if self._full(address, size) is not None:
            self._taken.check(address, size, code)
        self._taken.change(address, size)
        try:
            yield
        finally:
            self._taken.change(address, -size)
            self._waiting.released(address)

    def _full(self, address: str, size: int) -> str | None:
        if self._taken.count(address) + size > self._address_max:
            return address
        return TOTAL if self._taken.refusal(address, size) else None


class BodySlots(Slots):
    """A slot for each byte that the large bodies in progress have announced.

    To announce a body costs a client nothing. So an address may always send one, whatever others hold.
    """

    def _full(self, address: str, size: int) -> str | None:
        return address if self._taken.count(address) and self._taken.refusal(address, size) else None
