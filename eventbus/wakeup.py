"""A reusable `trio.Event`."""

import trio


class Wakeup:
    """Wakes tasks that wait for some state to change. A woken task must look at that state again.

    Any number of tasks may `wait`. One consumer may `take` instead, and then misses no `notify` that came
    while it was busy.
    """

    __slots__ = ("_lot", "pending")

    def __init__(self) -> None:
        self._lot = trio.lowlevel.ParkingLot()
        self.pending = False  # notified since the last `take`

    @property
    def has_waiters(self) -> bool:
        """Whether a task waits. One that was notified or cancelled does not, even before it has run again."""
        return bool(self._lot)

    def notify(self) -> None:
        self.pending = True
        if self._lot:
            self._lot.unpark_all()

    async def wait(self) -> None:
        """Wait for the next `notify`."""
        await self._lot.park()

    async def peek(self) -> None:
        """Wait until a notification is pending, and leave it so. The consumer then resets `pending`."""
        if self.pending:
            await trio.lowlevel.checkpoint()
        else:
            await self._lot.park()

    async def take(self) -> None:
        """Wait until a notification is pending, and consume it."""
        await self.peek()
        self.pending = False
