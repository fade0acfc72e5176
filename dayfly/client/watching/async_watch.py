"""The watches for asyncio and trio. They wait in the event loop, and then take what has arrived."""

from collections.abc import AsyncIterator
from typing import Self

from dayfly.client.event_loop import raise_if_cancelled, wait_for
from dayfly.client.progress import Delivery, WatchState
from dayfly.client.watching.prefetch import deadline_after
from dayfly.client.watching.value_watch import Change, ValueWatch
from dayfly.client.watching.watch import BaseWatch, Watch
from node.schema.records import ReceivedRecord


class BaseAsyncWatch[Item](AsyncIterator[Item]):
    """What `AsyncWatch` and `AsyncValueWatch` share."""

    def __init__(self, watch: BaseWatch[Item]) -> None:
        self._base = watch

    @property
    def is_silent(self) -> bool:
        """Whether the watch gets nothing, because no node answers or because it has raised an error."""
        return self._base.is_silent

    async def __anext__(self) -> Item:
        item = await self.next()
        assert item is not None
        return item

    async def next(self, timeout_s: float | None = None) -> Item | None:
        """Return the next item, or None after `timeout_s`. Raises StopAsyncIteration once closed."""
        deadline_s = deadline_after(timeout_s)
        await raise_if_cancelled()
        # An item counts as delivered once it is taken, so nothing is awaited between that and the return.
        while (item := self._base.next_ready()) is None:
            if not await wait_for(self._base._prefetch, deadline_s):
                return None
            if not self._base._take():
                raise StopAsyncIteration
        return item

    def close(self) -> None:
        """End the watch. This never waits, and any task or thread may call it."""
        self._base.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


class AsyncWatch(BaseAsyncWatch[ReceivedRecord]):
    """An async iterator of new records. Use it in a `with` or `async with` block, which closes it.

    A cancelled wait loses no record, and the watch goes on.
    """

    def __init__(self, watch: Watch) -> None:
        super().__init__(watch)
        self._watch = watch

    async def wait_for_batch(self) -> list[Delivery]:
        """Wait until the node sends records, and return them. See `Watch.wait_for_batch`."""
        await wait_for(self._watch._prefetch)
        return self._watch.wait_for_batch()

    def state(self) -> WatchState:
        """Return the position, to pass to a later watch as `resume`."""
        return self._watch.state()

    def position(self) -> WatchState:
        """Return `state()` without its hashes. See `Watch.position`."""
        return self._watch.position()


class AsyncValueWatch(BaseAsyncWatch[Change]):
    """An async iterator of `(name, record)`, like `ValueWatch`. The record is None if the name has no value
    any more. Use it in a `with` or `async with` block, which closes it.
    """

    def __init__(self, watch: ValueWatch) -> None:
        super().__init__(watch)
        self._watch = watch

    @property
    def is_first_pass_done(self) -> bool:
        """Whether every value that existed at the start has been returned."""
        return self._watch.is_first_pass_done

    async def first_pass(self, timeout_s: float | None = None) -> dict[str, ReceivedRecord]:
        """Return all current values together. See `ValueWatch.first_pass`."""
        if self._watch._first_left is None:
            await wait_for(self._watch._prefetch, deadline_after(timeout_s))
        return self._watch.first_pass(0)
