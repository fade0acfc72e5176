"""A node whose records are only on its disk: wrong clocks, and peers that read from a slow or dead disk."""

from contextlib import closing

import pytest

from cluster.links.outbox import Outbox
from cluster.protocol.codec import encode_push
from eventbus import RecordLost, RecordStored
from storage import StoreLimits, StoreUnreadable, open_store
from tests.node.data.clocks import HOUR_MS, YEARS_MS, Clock, nodes, until
from tests.storage.journals import evict
from tests.storage.reads import Reads

IDS = [f"t/{n}" for n in range(30)]


@pytest.fixture
async def store(tmp_path, monkeypatch):
    monkeypatch.setattr("node.core.SWEEP_S_MAX", 0.05)
    monkeypatch.setattr("storage.journal.rows.SLICE_S", -1)  # Each slice has one record.
    with closing(
        open_store(HOUR_MS, StoreLimits(memory_bytes=0), tmp_path / "data", Clock(0)().wall_ms)
    ) as store:
        yield store


def fill(node):
    records = [node.submit(id, "x", None).record for id in IDS]
    evict(node.store)
    return records


async def test_a_new_peer_copies_all_records(tmp_path, store):
    async with nodes(tmp_path) as start:
        records = fill(node := await start(store=store))
        peer = await start(join=node)
        await until(lambda: peer.page(b"", 100) == records)


async def test_records_of_a_clock_that_was_ahead_are_stamped_again_in_order(tmp_path, store):
    async with nodes(tmp_path) as start:
        fill(node := await start(YEARS_MS, store=store))
        node.clock.offset_ms = 0
        node.clock_watch.check()
        peer = await start(join=node)
        await until(lambda: len(peer) == len(IDS))
        assert [record.id for record in peer.page(b"", 100)] == IDS


async def test_the_trouble_of_a_disk_ends_when_it_can_be_read_again(tmp_path, store):
    async with nodes(tmp_path) as start:
        fill(node := await start(store=store))
        (reads := Reads(store)).fail()
        with pytest.raises(StoreUnreadable):
            node.get(IDS[0])
        assert store.read_error
        reads.mend()
        await until(lambda: not store.read_error)


async def test_listeners_hear_of_restored_records_that_lie_in_the_future(tmp_path, store):
    async with nodes(tmp_path) as start:
        records = fill(node := await start(store=store))
        node.clock.offset_ms = YEARS_MS
        await until(lambda: len(node) == 0)
        events = []
        node.bus.listen(events.extend)
        node.clock.offset_ms = -HOUR_MS // 2
        await until(lambda: len(node) == len(records))
        assert [event.record for event in events if type(event) is RecordStored] == records


async def test_records_expire_on_a_dead_disk_and_return_with_the_right_clock(tmp_path, store):
    async with nodes(tmp_path) as start:
        records = fill(node := await start(store=store))
        events = []
        node.bus.listen(events.extend)
        (reads := Reads(store)).fail()
        node.clock.offset_ms = YEARS_MS
        await until(lambda: len(node) == 0)
        reads.mend()
        assert events == [RecordLost(seq, record.key) for seq, record in enumerate(records, 1)]
        node.clock.offset_ms = 0
        await until(lambda: node.page(b"", 100) == records)


async def test_a_peer_gets_what_is_in_memory_and_is_not_told_that_the_rest_is_gone(tmp_path, store):
    async with nodes(tmp_path) as start:
        records = fill(node := await start(store=store))
        tombstone = node.retract("other").record
        Reads(store).fail()
        outbox = Outbox(node)
        outbox.serve([record.digest for record in (records[0], tombstone, records[1])])
        assert outbox.next_write() == encode_push([tombstone])


async def test_what_a_full_peer_needs_is_found_without_the_disk(tmp_path, store):
    async with nodes(tmp_path) as start:
        fill(node := await start(store=store))
        tombstone = node.retract("other").record
        evict(store)
        reads = Reads(store)
        assert node.urgent_after(0, 10) == ([tombstone.digest], len(IDS) + 1)
        assert reads.count == 0


async def test_a_short_slice_is_not_the_last_page(tmp_path, store):
    async with nodes(tmp_path) as start:
        records = fill(node := await start(store=store))
        assert node.read_page(b"", 100) == (records[:1], True)
        assert node.read_page(records[-1].key, 100) == ([], False)
