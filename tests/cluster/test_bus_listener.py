"""Test that the engine learns of records that clients post to this node.

The clock stands still unless a test moves it.
"""

from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from cluster.broadcast.dissemination import PUSHED_RECORD_BYTES_MAX
from cluster.bus_listener import BURST_RECORDS, GATHER_S, GATHERED_MAX, OwnPosts
from cluster.protocol.engine_io import Input, RecordsPosted
from eventbus import EventBus, RecordRetracted, RecordStored
from validator import Record, sign


class Publisher:
    """An event bus, and a list of what the engine was told."""

    def __init__(self) -> None:
        self.bus = EventBus()
        self.heard: list[Input] = []
        self._posted = 0

    def post(self, number: int, source: str = "") -> list[bytes]:
        """Publish that `number` more records were stored, and return their digests."""
        first, self._posted = self._posted, self._posted + number
        records = [Record.of(f"r{n}", "x", sign("x"), n) for n in range(first, self._posted)]
        self.bus.publish(*(RecordStored(n, record, source) for n, record in enumerate(records, first)))
        return [record.digest for record in records]


@asynccontextmanager
async def followed() -> AsyncGenerator[Publisher]:
    """Run the listener during the `with` block."""
    publisher = Publisher()
    async with trio.open_nursery() as nursery:
        posts = OwnPosts(publisher.heard.append, ["a link"])
        publisher.bus.listen(posts.on_events)
        nursery.start_soon(posts.pacer.run)
        await wait_all_tasks_blocked()
        yield publisher
        nursery.cancel_scope.cancel()


async def test_parts_of_a_batch_are_reported_together(mock_clock: MockClock) -> None:
    """Otherwise each part of the batch would cause a message to every peer."""
    async with followed() as publisher:
        publisher.post(BURST_RECORDS)
        publisher.heard.clear()  # the first part goes at once
        digests = publisher.post(BURST_RECORDS)
        await wait_all_tasks_blocked()
        digests += publisher.post(BURST_RECORDS)
        await wait_all_tasks_blocked()
        digests += publisher.post(1)
        await wait_all_tasks_blocked()
        assert publisher.heard == []
        mock_clock.jump(GATHER_S)
        await wait_all_tasks_blocked()
        assert publisher.heard == [RecordsPosted(digests, [])]


async def test_a_few_records_are_reported_at_once(mock_clock: MockClock) -> None:
    """A single post must not wait, so the clock does not move in this test."""
    async with followed() as publisher:
        digests = publisher.post(BURST_RECORDS - 1)
        assert publisher.heard == [RecordsPosted(digests, [])]


async def test_a_batch_is_split_into_small_and_large_records(mock_clock: MockClock) -> None:
    """The engine pushes the small ones, and only announces the large ones."""
    small = Record.of("small", "x", "", 1)
    large = Record.of("large", "x" * PUSHED_RECORD_BYTES_MAX, "", 2)
    async with followed() as publisher:
        publisher.bus.publish(RecordStored(1, small, ""), RecordStored(2, large, ""))
        assert publisher.heard == [RecordsPosted([small.digest], [large.digest])]


async def test_records_from_peers_are_not_reported(mock_clock: MockClock) -> None:
    """The engine already knows them."""
    async with followed() as publisher:
        publisher.post(1, source="ab" * 16)
        digests = publisher.post(1)
        await wait_all_tasks_blocked()
        assert publisher.heard == [RecordsPosted(digests, [])]


async def test_only_so_many_records_wait(mock_clock: MockClock) -> None:
    """However many clients post in one pass of the event loop."""
    async with followed() as publisher:
        first, many = publisher.post(1), publisher.post(GATHERED_MAX)
        assert publisher.heard == [RecordsPosted(first, []), RecordsPosted(many, [])]


async def test_a_record_that_was_retracted_here_is_reported_as_lost(mock_clock: MockClock) -> None:
    """Somebody may be waiting until all nodes hold it. The engine already knows about peers."""
    gone = Record.of("a", "", sign(""), 1)
    async with followed() as publisher:
        for source in ("", "ab" * 16):
            publisher.bus.publish(
                RecordRetracted(gone, source.encode() or b"x" * 32, source), RecordStored(1, gone, source)
            )
        await wait_all_tasks_blocked()
        assert publisher.heard == [RecordsPosted((), (), (b"x" * 32,)), RecordsPosted([gone.digest], [])]
