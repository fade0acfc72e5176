"""A peer that has failed a handoff does not delay the next large texts."""

import trio

from node.replication import waiting
from tests.node.data.clocks import nodes, until


async def waits(node):
    """Post a large text, and return whether its answer waited for a peer."""
    record = node.submit(None, "x" * 70_000, None).record
    with trio.CancelScope() as scope:
        scope.cancel()
        await node.wait_until_safe([record])
    return scope.cancelled_caught


async def test_a_full_peer_is_waited_for_once(tmp_path, monkeypatch):
    monkeypatch.setattr(waiting, "HANDOFF_S", 0.2)
    async with nodes(tmp_path) as start:
        node = await start()
        full = await start(join=node)
        admit = full.admit
        monkeypatch.setattr(full, "admit", lambda records, peer: admit([], peer))
        await until(lambda: node.cluster.links)

        async def fail():
            assert await waits(node)
            await node.wait_until_safe([node.submit(None, "x" * 70_000, None).record])
            assert not await waits(node)

        await fail()
        monkeypatch.setattr(full, "admit", admit)
        with trio.fail_after(10):  # well before the pause ends
            while not await waits(node):  # noqa: ASYNC110
                await trio.sleep(0.1)

        monkeypatch.setattr(full, "admit", lambda records, peer: admit([], peer))
        await trio.sleep(0.2)  # for confirmations that are under way
        await fail()
        with monkeypatch.context() as patch:
            patch.setattr(waiting, "HANDOFF_PAUSE_S", 0.0)
            assert await waits(node)
        await start(join=node)
        await until(lambda: len(node.cluster.links) == 2)
        assert await waits(node)
