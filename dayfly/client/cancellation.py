"""Tells the thread of an async call that its caller has been cancelled.

The thread raises `CallCancelled` in the wait that it is in, or before its next read or write. In any other
thread, `CURRENT` is None and nothing is ever interrupted.
"""

import threading
import time
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar


class CallCancelled(BaseException):
    """Ends the thread of a cancelled call. The program never sees it."""


class Cancellation:
    """Belongs to one call. Its caller uses `cancel`, and its thread uses `interruptible`."""

    def __init__(self) -> None:
        self.is_cancelled = False
        self._interrupt: Callable[[], None] | None = None
        # No interrupt may run after its block, because the socket could serve another call by then.
        self._lock = threading.RLock()

    def cancel(self) -> None:
        with self._lock:
            self.is_cancelled = True
            if self._interrupt is not None:
                self._interrupt()

    @contextmanager
    def interruptible(self, interrupt: Callable[[], None]) -> Generator[None]:
        with self._lock:
            if self.is_cancelled:
                interrupt()
                raise CallCancelled
            self._interrupt = interrupt
        try:
            yield
        finally:
            with self._lock:
                self._interrupt = None
                if self.is_cancelled:
                    raise CallCancelled


CURRENT = ContextVar[Cancellation | None]("dayfly cancellation", default=None)


@contextmanager
def cancelled_by(cancellation: Cancellation) -> Generator[None]:
    """Let `cancellation` end the requests of the block."""
    token = CURRENT.set(cancellation)
    try:
        yield
    finally:
        CURRENT.reset(token)


def interruptible(interrupt: Callable[[], None]) -> AbstractContextManager[None]:
    """Return a context for a wait. A cancellation calls `interrupt`, which ends the wait, and then raises."""
    cancellation = CURRENT.get()
    if cancellation is None:
        return nullcontext()
    return cancellation.interruptible(interrupt)


def check_cancelled() -> None:
    cancellation = CURRENT.get()
    if cancellation is not None and cancellation.is_cancelled:
        raise CallCancelled


def sleep(seconds: float) -> None:
    """Sleep until the time is over or the call is cancelled."""
    if CURRENT.get() is None:
        time.sleep(seconds)  # On Windows, Ctrl-C would not end the wait for an event.
        return
    woken = threading.Event()
    with interruptible(woken.set):
        woken.wait(seconds)
