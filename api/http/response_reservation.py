"""Count the bytes of one response to a read, from the moment that they are made until they are sent."""

import math
from collections.abc import Generator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from typing import Final

import trio

from api.access.pool import Crowded
from api.errors import Problem
from api.http.connection_slots import Phase
from api.http.limits import SMALL_ANSWER_BYTES_MAX
from api.http.send_budget import SendBudget
from api.http.state import CURRENT_SLOT


class ResponseReservation:
    """What one response holds of a `SendBudget`: its whole body, or the current piece of a list.

    Attributes:
        free_bytes: a response or piece up to this size is not counted, and so always fits.
        copies: how many copies of the bytes are in memory while they are sent.
        has_begun: the status has been sent, so the response can no longer be refused.
        held: the slots that the response keeps until it is sent.

    `send_budget`, `free_bytes` and `copies` may be changed only while nothing is held.
    """

    __slots__ = (
        "_refused_size",
        "_size",
        "_wait_end_s",
        "address",
        "copies",
        "free_bytes",
        "has_begun",
        "held",
        "send_budget",
    )

    def __init__(self, send_budget: SendBudget, address: str) -> None:
        self.send_budget = send_budget
        self.address = address
        self.free_bytes = SMALL_ANSWER_BYTES_MAX
        self.copies = 1
        self.has_begun = False
        self.held = ExitStack()
        self._wait_end_s = math.inf
        self._size = 0
        self._refused_size = 0

    @property
    def size_max(self) -> float:
        """The largest size that `resize` accepts now."""
        if self.send_budget.full(self.address, self._size * self.copies) is None:
            return math.inf
        return max(self._size, self.free_bytes)

    def resize(self, size: int) -> bool:
        """Return False, and change nothing, if there is no room for `size` bytes."""
        if size <= self.free_bytes:
            size = 0
        elif size > self.size_max:
            self._refused_size = size
            return False
        if size != self._size:
            self.send_budget.add(self.address, (size - self._size) * self.copies)
            self._size = size
        return True

    def grow(self, size: int) -> bool:
        """Like `resize`, but keep what is held if that is more."""
        return size <= self._size or self.resize(size)

    async def wait_for_room(self) -> None:
        """Release what is held, wait for room, and reserve the size that was last refused.

        Without that reservation, many responses would wake and be made again, although only one fits.
        """
        self.resize(0)
        await self.send_budget.wait(self.address)
        self.resize(self._refused_size)

    async def wait_or_refuse(self) -> None:
        """Wait for room. Unless the response has begun, raise Problem when `waiting` allows no more time."""
        if self.has_begun:
            await self.wait_for_room()
            return
        self.resize(0)
        limit_s = CURRENT_SLOT.get().state.limits.upload_wait_s
        with self.waiting(limit_s) as wait_s, trio.move_on_after(wait_s):
            if wait_s > 0:
                await self.wait_for_room()
                return
        raise no_room()

    @contextmanager
    def waiting(self, limit_s: float) -> Generator[float]:
        """Yield how many seconds the reader may still wait before it is refused, and count it meanwhile.

        A reader that waits in a slot counts like one that reads slowly. A client that can fail over waits
        only as long as it has asked.
        """
        slot = CURRENT_SLOT.get()
        readers, now_s = slot.state.large_answers, trio.current_time()
        count = 0 if slot.phase is Phase.PARKED else 1
        if readers.refusal(self.address, count) or not slot.may_wait_in_line():
            yield 0
            return
        self._wait_end_s = min(self._wait_end_s, now_s + min(slot.wait_max_s, limit_s))
        with readers.hold(self.address, count):
            yield max(self._wait_end_s - now_s, 0)


def no_room() -> Problem:
    """Return the refusal of a reader, and end its connection after that."""
    CURRENT_SLOT.get().is_leaving = True  # Otherwise refused readers would keep the slots of posts.
    detail = "too many large answers wait for clients that read slowly; try again soon"
    return Crowded("busy", detail, {"retry-after": "1"})


_CURRENT_RESERVATION: Final = ContextVar[ResponseReservation]("response")


@contextmanager
def reserving_response(send_budget: SendBudget, address: str) -> Generator[ResponseReservation]:
    """Set the `current_reservation` of this task for the block, and then release what it holds."""
    reservation = ResponseReservation(send_budget, address)
    _CURRENT_RESERVATION.set(reservation)
    try:
        with reservation.held:
            yield reservation
    finally:
        reservation.resize(0)


def current_reservation() -> ResponseReservation:
    """Return the response that this task is making. Outside a request, there is always room."""
    return _CURRENT_RESERVATION.get(None) or ResponseReservation(SendBudget(), "")
