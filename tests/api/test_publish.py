"""Every protocol publishes by the same rules."""

import gc
import math
import sys
from contextlib import closing
from unittest.mock import AsyncMock

import pytest

from api.access.grant import ALL, Grant
from api.access.rules import Access
from api.apps.redis.channels import SubscriberCounts
from api.apps.redis.chunks import ChunkReader
from api.apps.redis.session import RedisSession
from api.publish import SLICE_LINES, Publisher, Wait, publish_batch, publish_with_receipt
from node.admission import PostedRecord
from tests.api.live import live, make_node
from tests.cluster.peer import config, running
from validator.manifest import FILE_TYPE


async def test_only_a_batch_waits_for_slow_peers(monkeypatch):
    async with live() as it:
        waits = []

        async def wait_for_peers():
            waits.append(it.node.store_statistics().records)

        monkeypatch.setattr(it.node, "wait_for_peers", wait_for_peers)
        socket = await it.websocket("/v1/ws")
        assert (await socket.ask(op="post", id="a", raw="x"))["status"] == 201
        redis = RedisSession(it.feeds, it.access, SubscriberCounts(), ChunkReader(it.feeds.node), "127.0.0.1")
        command = [b"PUBLISH", b"alerts", b"x"]
        assert [answer async for answer in redis.answers([command])] == [b":0\r\n"]
        assert waits == []

        count = SLICE_LINES + 1
        assert [answer async for answer in redis.answers([command] * count)] == [b":0\r\n" * count]
        assert waits == [2, 2 + SLICE_LINES]


async def test_receipts_say_which_posts_passed_the_rate_limit():
    async with live() as it:
        publisher = Publisher(it.node, Access(posts_per_s=math.ulp(1.0)), "10.0.0.1")
        views = await publisher.post([PostedRecord("x", f"{n}") for n in range(SLICE_LINES + 1)])
        assert [view.status for view in views] == [201] * SLICE_LINES + [429]
        assert [view.status == 201 for view in views] == [it.node.get(view.id) is not None for view in views]


async def test_posts_over_the_rate_limit_are_freed_without_the_garbage_collector():
    async with live() as it:
        publisher = Publisher(it.node, Access(posts_per_s=math.ulp(1.0)), "10.0.0.1")
        await publisher.post([PostedRecord("x", f"{n}") for n in range(SLICE_LINES)])
        posted = PostedRecord("x", "refused")
        references = sys.getrefcount(posted)
        gc.disable()
        try:
            (view,) = await publisher.post([posted])
            assert (view.status, sys.getrefcount(posted)) == (429, references)
        finally:
            gc.enable()


async def test_a_manifest_needs_the_rights_to_read_everything_and_to_encode():
    manifest = PostedRecord("{}", "film", attributes={"type": FILE_TYPE})
    with closing(make_node()) as node:
        publisher = Publisher(node, Access(), "10.0.0.1")
        for grant in (Grant(post=ALL, read=ALL), Grant(post=ALL, encode=True)):
            publisher.grant = grant
            assert [view.status for view in await publisher.post([manifest])] == [403]


async def test_a_batch_waits_for_slow_peers_between_its_slices(monkeypatch):
    async with live() as it:
        monkeypatch.setattr(it.node, "wait_for_peers", AsyncMock())
        await publish_batch(it.node, [[PostedRecord("x", id)] for id in "abc"], 3, list)
        assert it.node.wait_for_peers.await_count == 2


@pytest.mark.parametrize(("wait", "hand_offs"), [(None, 2), (Wait(1, 0.01), 2), (Wait(2, 0.01), 0)])
async def test_a_large_record_is_handed_off_unless_its_client_waits_for_peers(monkeypatch, wait, hand_offs):
    large = "x" * 70_000
    async with running(config()) as node:
        monkeypatch.setattr(node.waiters, "hand_off", AsyncMock())
        await publish_with_receipt(node, PostedRecord(large, "single"), wait)
        await publish_batch(node, [[PostedRecord(large, "batched")]], 1, list, wait)
        assert node.waiters.hand_off.await_count == hand_offs
