"""Wait for room under a total limit and a limit for each address."""

from collections import OrderedDict
from collections.abc import Callable, Iterable

from cluster.address import counted_address
from eventbus import Wakeup

# Stands for the total limit where an address stands for its own. It is no valid address.
TOTAL = "*"


class WaitingRoom:
    """A queue for each limit.

    A release wakes one task for each limit, which wakes the next. So a crowd costs no time.

    Most waits have a time limit, so no task may be overtaken again and again. A new task therefore queues
    behind those of its address, and a task that was woken in vain stays first.
    """

    def __init__(self) -> None:
        self._queues: dict[str, OrderedDict[Wakeup, None]] = {}

    def has_queue(self, address: str) -> bool:
        return bool(self._queues) and counted_address(address) in self._queues

    async def wait(self, address: str, full: Callable[[], str | None]) -> None:
        """Wait until `full` returns None instead of `address` or `TOTAL`. The caller takes the room."""
        key: str | None = None
        limit = address if self.has_queue(address) else full()
        try:
            while limit is not None:
                if key == TOTAL and limit != TOTAL:  # Another address may be able to use what was released.
                    self.released(TOTAL)
                before, key = key, counted_address(limit)
                await self._sleep(key, is_first=before in (key, TOTAL))
                limit = full()
        finally:
            self.released(address)

    async def _sleep(self, key: str, *, is_first: bool) -> None:
        queue, turn = self._queues.setdefault(key, OrderedDict()), Wakeup()
        queue[turn] = None
        queue.move_to_end(turn, last=not is_first)
        try:
            await turn.wait()
        finally:
            queue.pop(turn, None)
            if not queue and self._queues.get(key) is queue:
                del self._queues[key]

    def released(self, address: str) -> None:
        if self._queues:
            self._wake((counted_address(address), TOTAL))

    def retry(self) -> None:
        """Wake the first task of each queue, for room that comes without a release."""
        self._wake(self._queues)

    def _wake(self, keys: Iterable[str]) -> None:
        for key in keys:
            if queue := self._queues.get(key):
                queue.popitem(last=False)[0].notify()
