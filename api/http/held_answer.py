"""Count the bytes of one answer to a read, from the moment that they are made until they are sent."""

import math
from collections.abc import Generator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

from api.errors import Problem
from api.http.limits import SMALL_ANSWER_BYTES_MAX
from api.http.outgoing import Outgoing
from api.http.state import CURRENT_SLOT


class HeldAnswer:
    """What one answer holds of an `Outgoing`: its whole body, or the current piece of a list.

    Attributes:
        free_bytes: an answer or piece up to this size is not counted, and so always fits.
        copies: how many copies of the bytes are in memory while they are sent.
        has_begun: the status has been sent, so the answer can no longer be refused.

    `outgoing`, `free_bytes` and `copies` may be changed only while nothing is held.
    """

    __slots__ = ("_refused_size", "_size", "address", "copies", "free_bytes", "has_begun", "outgoing")

    def __init__(self, outgoing: Outgoing, address: str) -> None:
        self.outgoing = outgoing
        self.address = address
        self.free_bytes = SMALL_ANSWER_BYTES_MAX
        self.copies = 1
        self.has_begun = False
        self._size = 0
        self._refused_size = 0

    @property
    def size_max(self) -> float:
        """The largest size that `resize` accepts now."""
        if self.outgoing.full(self.address, self._size * self.copies) is None:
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
            self.outgoing.add(self.address, (size - self._size) * self.copies)
            self._size = size
        return True

    def grow(self, size: int) -> bool:
        """Like `resize`, but keep what is held if that is more."""
        return size <= self._size or self.resize(size)

    async def wait_for_room(self) -> None:
        """Release what is held, wait for room, and reserve the size that was last refused.

        Without that reservation, many answers would wake and be made again, although only one fits.
        """
        self.resize(0)
        await self.outgoing.wait(self.address)
        self.resize(self._refused_size)

    async def wait_or_refuse(self) -> None:
        """Wait for room if the answer has begun, and raise Problem otherwise."""
        if not self.has_begun:
            self.resize(0)
            raise no_room()
        await self.wait_for_room()


def no_room() -> Problem:
    """Return the refusal of a reader, and let its idle connection yield to new ones."""
    CURRENT_SLOT.get().repeats_requests = True  # Otherwise refused readers would keep the places of posts.
    detail = "too many large answers wait for clients that read slowly; try again soon"
    return Problem("busy", detail, {"retry-after": "1"})


_CURRENT_ANSWER: Final = ContextVar[HeldAnswer]("answer")


@contextmanager
def holding_answer(outgoing: Outgoing, address: str) -> Generator[HeldAnswer]:
    """Set the `current_answer` of this task for the block, and then release its bytes."""
    held = HeldAnswer(outgoing, address)
    _CURRENT_ANSWER.set(held)
    try:
        yield held
    finally:
        held.resize(0)


def current_answer() -> HeldAnswer:
    """Return the answer that this task is making. Outside a request, there is always room."""
    return _CURRENT_ANSWER.get(None) or HeldAnswer(Outgoing(), "")
