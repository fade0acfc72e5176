"""Threads that hash and sync files, and that last as long as the process."""

import os
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from functools import cache


class Workers(Executor):
    """A thread pool that also serves a node whose program has forked, or has ended its main thread.

    After a fork, a `ThreadPoolExecutor` waits for the parent's threads, so each process gets its own. After
    the end of the main thread it refuses all work, so the caller then does the work itself.
    """

    def __init__(self, name: str, count: int | None = None) -> None:
        self._pool_of = cache(lambda _pid: ThreadPoolExecutor(count, name))

    def submit[**P, T](self, work: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        try:
            return self._pool_of(os.getpid()).submit(work, *args, **kwargs)
        except RuntimeError as error:
            # If only the start of a thread has failed, the work is queued, and must not run twice.
            if "cannot schedule new futures" not in str(error):
                raise
        done = Future[T]()
        try:
            done.set_result(work(*args, **kwargs))
        except Exception as error:
            done.set_exception(error)
        return done
