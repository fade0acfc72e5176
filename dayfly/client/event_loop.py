"""All that the async client does differently under asyncio and under trio.

Blocking calls run in trio's daemon threads, which need no trio loop. asyncio's own executor would not do:
the application shares its few threads, and a process cannot exit while one of them waits for a silent node.
"""

import asyncio
import math
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

import trio

from dayfly.client.cancellation import Cancellation, cancelled_by
from dayfly.client.watching.prefetch import Prefetch

# The calls that one asyncio loop runs at a time. This is also trio's default. Watches do not count.
CALLS_MAX = 40


# A loop's thread has `loop` and `calls` here, and a worker thread has `caller`.
_local = threading.local()


async def in_thread[T](call: Callable[[], T]) -> T:
    """Run `call` in a thread. A cancellation returns at once, and ends the requests of that thread."""
    cancellation = Cancellation()

    def run() -> T:
        with cancelled_by(cancellation):
            return call()

    try:
        if trio.lowlevel.in_trio_task():
            return await trio.to_thread.run_sync(run, abandon_on_cancel=True)
        return await _in_thread_of_asyncio(run)
    finally:
        cancellation.cancel()  # This does nothing if the call has ended.


async def _in_thread_of_asyncio[T](call: Callable[[], T]) -> T:
    """Do what `trio.to_thread.run_sync` does: a cancelled call keeps its place until its thread ends."""
    loop = asyncio.get_running_loop()
    if getattr(_local, "loop", None) is not loop:
        _local.loop = loop
        _local.calls = asyncio.Semaphore(CALLS_MAX)
    calls: asyncio.Semaphore = _local.calls
    await calls.acquire()
    result = Future[T]()
    caller = asyncio.wrap_future(result)

    def work() -> None:
        _local.caller = caller
        _fulfil(result, call)
        del _local.caller

    def release(_: object) -> None:
        with suppress(RuntimeError):  # The loop has ended.
            loop.call_soon_threadsafe(calls.release)

    try:
        trio.lowlevel.start_thread_soon(work, release, "dayfly call")
    except RuntimeError:  # The system has no thread left.
        calls.release()
        raise
    return await caller


def in_loop(call: Callable[[], None]) -> None:
    """From within `in_thread`, run `call` in the loop's thread. Raises if the caller was cancelled."""
    caller: asyncio.Future[Any] | None = getattr(_local, "caller", None)
    if caller is None:
        trio.from_thread.check_cancelled()
        trio.from_thread.run_sync(call)
        return
    if caller.cancelled():
        raise asyncio.CancelledError
    result = Future[None]()
    caller.get_loop().call_soon_threadsafe(_fulfil, result, call)
    result.result()


async def checkpoint() -> None:
    """Let other tasks run, and raise if this task is cancelled."""
    if trio.lowlevel.in_trio_task():
        await trio.lowlevel.checkpoint()
    else:
        await asyncio.sleep(0)


async def raise_if_cancelled() -> None:
    """Under asyncio there is nothing to do, because a task is cancelled only while it waits."""
    if trio.lowlevel.in_trio_task():
        await trio.lowlevel.checkpoint_if_cancelled()


async def wait_for(prefetch: Prefetch[Any], deadline_s: float = math.inf) -> bool:
    """Wait like `Prefetch.wait`, without blocking a thread."""
    await checkpoint()
    while not prefetch.poll():
        left_s = deadline_s - time.monotonic()
        if left_s <= 0:
            return False
        if trio.lowlevel.in_trio_task():
            with trio.move_on_after(left_s):
                await _woken(prefetch, trio.Event(), trio.lowlevel.current_trio_token().run_sync_soon)
        else:
            with suppress(TimeoutError):
                async with asyncio.timeout(None if math.isinf(left_s) else left_s):
                    await _woken(prefetch, asyncio.Event(), asyncio.get_running_loop().call_soon_threadsafe)
    return True


async def _woken(
    prefetch: Prefetch[Any],
    event: trio.Event | asyncio.Event,
    call_soon: Callable[[Callable[[], None]], object],
) -> None:
    def wake() -> None:
        with suppress(RuntimeError):  # The loop has ended.
            call_soon(event.set)

    with prefetch.waking(wake):
        if not prefetch.poll():
            await event.wait()


def _fulfil[T](result: Future[T], call: Callable[[], T]) -> None:
    if result.set_running_or_notify_cancel():
        try:
            result.set_result(call())
        except BaseException as error:
            result.set_exception(error)
