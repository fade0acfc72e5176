"""Concurrency limits for uploads and downloads."""

from collections.abc import Generator
from contextlib import contextmanager

import trio

from api.access.pool import Pool
from eventbus import Wakeup


class Slots:
    """Limits concurrent transfers, in total and per client address. Each transfer takes one slot.

    Args:
        what: a plural noun for error messages, such as "uploads".
        setting: the setting that changes `total_max`, if there is one.
    """

    def __init__(self, what: str, total_max: int, address_max: int, setting: str = "") -> None:
        self._taken = Pool(f"{what} at once", total_max, address_max, setting=setting, retry_s=2)
        self._freed = Wakeup()

    async def wait(self, address: str, wait_s: float) -> None:
        """Wait at most `wait_s` for a free slot. To get it, call `one` before the next checkpoint."""
        with trio.move_on_after(wait_s):
            while self._taken.refusal(address):
                await self._freed.wait()

    @contextmanager
    def one(self, address: str, code: str = "too-many") -> Generator[None]:
        """Hold a slot for the `with` block. Raises Problem with `code` if none is free."""
        self._taken.check(address, 1, code)
        self._taken.add(address)
        try:
            yield
        finally:
            self._taken.remove(address)
            self._freed.notify()
