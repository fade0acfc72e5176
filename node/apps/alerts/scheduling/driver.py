"""The trio driver of `Scheduler`."""

from collections.abc import Callable

import trio

from cluster.protocol.engine_io import Now
from cluster.service import ClusterService
from eventbus import Wakeup
from eventbus.log import Logger
from node.apps.alerts.scheduling.scheduler import Scheduler

_log = Logger("dayfly.node")


async def run_scheduler(scheduler: Scheduler, cluster: ClusterService, clock: Callable[[], Now]) -> None:
    """Run until cancelled. Without plans it sleeps."""
    wakeup = Wakeup()
    scheduler.next_tick.listen(wakeup.notify)
    while True:
        with trio.move_on_after(scheduler.wait_s(clock())):
            await wakeup.take()
        now = clock()
        missed_before = scheduler.totals["missed"]
        probe = scheduler.tick(cluster.contacts(now), now)
        if probe is not None:
            cluster.feed(probe)
        missed = scheduler.totals["missed"] - missed_before
        if missed:
            reason = "their TTL ran out while no node could send them, or another record has their id"
            _log.warning("messages for later were not sent by this node", count=missed, reason=reason)
