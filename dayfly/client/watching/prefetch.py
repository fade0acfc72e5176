"""Reads a blocking iterator of batches in a thread, so that the wait for a batch can be given up.

The thread puts a batch into a slot, where it stays until the program takes it. A timeout, a cancellation or
Ctrl-C only ends the wait for the slot, so it loses nothing. The thread reads on only when the slot is empty
and somebody asks, so a slow program slows down its node and needs no more memory.

A `DayflyError` takes the place of one batch, and the next request starts a new iterator. Any other error
closes the prefetch.

The child of a fork has its own thread and iterator. On a shared connection, each process would miss records.
"""

import math
import os
import queue  # not its names, which gevent may replace after this import
import threading
import time
from collections import deque
from collections.abc import Callable, Generator
from contextlib import closing, contextmanager, suppress

from node.http_client.errors import DayflyError

# Windows does not interrupt a wait for Ctrl-C, so no single wait is longer than this.
WAIT_SLICE_S = 0.5

# The thread needs a moment to pass the keepalives that have piled up. Without it, a program that asks now
# and then with a timeout of 0 would fall ever further behind.
TIMEOUT_MIN_S = 0.01


class Prefetch[T]:
    """Reads `batches()` in a daemon thread, which starts at the first `poll`.

    Args:
        batches: called in each process, and after an error. Its iterator continues after the last batch.
        interrupt: makes the iterator end soon. `close` calls it, from any thread.
    """

    def __init__(self, batches: Callable[[], Generator[list[T]]], interrupt: Callable[[], None]) -> None:
        self._batches = batches
        self._interrupt = interrupt
        self._slot: list[T] | None = None
        self._error: BaseException | None = None
        self._is_closed = False
        self._is_wanted = False  # The program has asked for a batch, and has not taken it yet.
        self._started_in = 0  # a process id, because no thread survives a fork
        self._readers: dict[int, threading.Thread] = {}  # by process id
        # Unlike a `Condition`, a `SimpleQueue` is safe against Ctrl-C and in a finalizer.
        self._queues: dict[int, queue.SimpleQueue[None]] = {}  # by process id
        self._wakers = set[Callable[[], None]]()
        self._calls: deque[Callable[[], None]] = deque()

    @property
    def _requests(self) -> queue.SimpleQueue[None]:
        """The queue that wakes the thread of this process."""
        return self._queues.setdefault(os.getpid(), queue.SimpleQueue())

    def call_soon(self, call: Callable[[], None]) -> None:
        """Have the next `poll` run `call`, in the program's thread."""
        self._calls.append(call)
        self._wake()

    def poll(self) -> bool:
        """Return whether a batch, an error or the end has come. If not, have the thread read on."""
        # This is read first, so that no batch overtakes a call that was queued before it.
        has_come = self._slot is not None or self._error is not None or self._is_closed
        while self._calls:
            self._calls.popleft()()
        if has_come:
            return True
        if self._started_in != os.getpid():
            if self._is_wanted:  # The parent's thread may have been halfway through a batch.
                raise RuntimeError("the process forked while this watch waited; start a watch after the fork")
            threading.Thread(target=self._run, name="dayfly watch", daemon=True).start()
            self._started_in = os.getpid()
        self._is_wanted = True
        if self._requests.empty():
            self._requests.put(None)
        return False

    @contextmanager
    def waking(self, wake: Callable[[], None]) -> Generator[None]:
        """Within the block, call `wake` from any thread when the answer of `poll` may have changed."""
        self._wakers.add(wake)
        try:
            yield
        finally:
            self._wakers.discard(wake)

    def wait(self, deadline_s: float = math.inf) -> bool:
        """Wait until `poll` is true. Return False if `time.monotonic` reaches the deadline first."""
        woken: queue.SimpleQueue[None] = queue.SimpleQueue()
        with self.waking(lambda: woken.put(None)):
            while not self.poll():
                left_s = deadline_s - time.monotonic()
                if left_s <= 0:
                    return False
                with suppress(queue.Empty):
                    woken.get(timeout=min(left_s, WAIT_SLICE_S))
        return True

    def take(self, into: deque[T]) -> bool:
        """Move the batch to `into`, or return False at the end. Raises the iterator's error, once."""
        error = self._error
        if error is not None:
            self._is_wanted = False
            self._error = None
            raise error
        if self._is_closed:
            return False
        if self._slot is not None:
            self._is_wanted = False
            # CPython raises KeyboardInterrupt only at calls and loops, so not between these two lines.
            into += self._slot
            self._slot = None
        return True

    def close(self) -> None:
        """End all waits at once, even if the thread is in a call that cannot be interrupted."""
        self._is_closed = True
        self._interrupt()
        self._requests.put(None)
        self._wake()

    def _run(self) -> None:
        # After Ctrl-C within `Thread.start`, `poll` starts a second thread. Only one may read.
        thread = threading.current_thread()
        if self._readers.setdefault(os.getpid(), thread) is not thread:
            return
        try:
            while not self._is_closed:
                self._read_until_error()
        except BaseException as error:
            if not self._is_closed and not isinstance(error, StopIteration):
                self._error = error
            self.close()

    def _read_until_error(self) -> None:
        try:
            with closing(self._batches()) as batches:
                while not self._is_closed:
                    self._requests.get()
                    if self._slot is None and self._error is None and self._is_wanted:
                        self._slot = next(batches)
                    self._wake()
        except DayflyError as error:
            if not self._is_closed:
                self._error = error
            self._wake()

    def _wake(self) -> None:
        for wake in self._wakers.copy():
            wake()


def deadline_after(timeout_s: float | None) -> float:
    return math.inf if timeout_s is None else time.monotonic() + max(timeout_s, TIMEOUT_MIN_S)
