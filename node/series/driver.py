"""The trio driver of `Keeper`."""

from collections.abc import Callable

import trio

from cluster.protocol.engine_io import Now
from cluster.service import ClusterService
from eventbus import Wakeup
from node.series.keeper import Keeper


async def keep_plans(keeper: Keeper, cluster: ClusterService, clock: Callable[[], Now]) -> None:
    """Run until cancelled. Without plans it sleeps."""
    wakeup = Wakeup()
    keeper.on_change = wakeup.notify
    while True:
        with trio.move_on_after(keeper.wait_s(clock())):
            await wakeup.take()
        now = clock()
        if probe := keeper.tick(cluster.contacts(now), now):
            cluster.feed(probe)
