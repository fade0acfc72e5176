"""Send one item to another system, with retries."""

from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

import trio

from cluster.pacing import backoff_s
from node.delivery.failure import Failure

PAUSE_S_MAX: Final = 60.0


class Sink[Item](NamedTuple):
    """A command, a webhook or an MQTT broker.

    Attributes:
        send: returns None on success.
        parallel: concurrent deliveries. With 1, the order is kept.
        retries: before an item is skipped. A failure that is `unreachable` uses up none.
    """

    send: Callable[[Item], Awaitable[Failure | None]]
    parallel: int = 1
    retries: int = 3

    async def deliver(
        self, item: Item, failed: Callable[[str, bool], None], stopping: trio.Event | None = None
    ) -> bool:
        """Return True when the item is delivered or skipped, and False if `stopping` came first.

        Calls `failed(reason, skipped)` at each failure.
        """
        if stopping is None:
            stopping = trio.Event()
        retries = self.retries
        failures = 0
        while failure := await self.send(item):
            if stopping.is_set():
                return False
            failures += 1
            if not failure.unreachable:
                retries -= 1
            skipped = failure.final or retries < 0
            failed(failure.reason, skipped)
            if skipped:
                break
            pause_s = backoff_s(failures, 1.0, PAUSE_S_MAX)
            with trio.move_on_after(failure.pause_s or pause_s):
                await stopping.wait()
                return False
        return True
