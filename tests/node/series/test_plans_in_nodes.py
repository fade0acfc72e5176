"""Plans in whole nodes: the driver, real links and the journal."""

from contextlib import asynccontextmanager

import trio

from node.admission import PostedRecord
from node.node import Node
from node.settings.config import load
from node.settings.sources import gather


def config(tmp_path, **settings):
    none = tmp_path / "none.toml"
    none.touch()
    settings = {"multicast": "off", "peer": "127.0.0.1:0", "cluster": "plans", **settings}
    return load(gather({key: [str(value)] for key, value in settings.items()}, {}, none))


@asynccontextmanager
async def running(node):
    async with trio.open_nursery() as nursery:
        await nursery.start(node.run)
        yield node
        node.close()


async def until(condition):
    with trio.fail_after(30):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.01)


async def test_linked_nodes_show_one_message(tmp_path, monkeypatch):
    monkeypatch.setattr("node.series.planner.DELAY_MS_MIN", 0)
    monkeypatch.setattr("node.series.firing.ALONE_GRACE_S", 0)
    async with (
        running(Node(config(tmp_path))) as a,
        running(Node(config(tmp_path, join=a.peer_address))) as b,
    ):
        await until(lambda: a.cluster.links and b.cluster.links)
        plan, _ = a.plans.schedule("home/bins", PostedRecord("put them out"), a.wall_ms() + 300)
        await until(lambda: a.get(plan.id) and b.get(plan.id))
        assert a.get(plan.id).key == b.get(plan.id).key
        assert a.plans.waiting() == b.plans.waiting() == []
