"""The trio driver of `Keeper`."""

from collections.abc import Callable

import structlog
import trio

from cluster.protocol.engine_io import Now
from cluster.service import ClusterService
from eventbus import Wakeup
from node.series.keeper import Keeper

_log = structlog.get_logger("dayfly.node")


async def keep_plans(keeper: Keeper, cluster: ClusterService, clock: Callable[[], Now]) -> None:
    """Run until cancelled. Without plans it sleeps."""
    wakeup = Wakeup()
    keeper.on_change = wakeup.notify
    while True:
        with trio.move_on_after(keeper.wait_s(clock())):
            await wakeup.take()
        now, missed = clock(), keeper.totals["missed"]
        if probe := keeper.tick(cluster.contacts(now), now):
            cluster.feed(probe)
        if missed := keeper.totals["missed"] - missed:
            reason = "their TTL ran out while no node could send them, or another record has their id"
            _log.warning("messages for later were not sent by this node", count=missed, reason=reason)
