"""The task that drives the `Scheduler`."""

from eventbus.log import Logger
from node.apps.alerts.runtime import Runtime
from node.apps.alerts.scheduling.scheduler import Scheduler

_log = Logger("dayfly.node")


async def run_scheduler(scheduler: Scheduler, runtime: Runtime) -> None:
    """Run until cancelled. Without plans it sleeps."""
    cluster = runtime.cluster
    timer = runtime.new_timer("scheduler")
    scheduler.next_tick.listen(timer.wake)
    while True:
        await timer.sleep(scheduler.wait_s(runtime.now()))
        now = runtime.now()
        missed_before = scheduler.totals["missed"]
        probe = scheduler.tick(cluster.contacts(now), now)
        if probe is not None:
            cluster.feed(probe)
        missed = scheduler.totals["missed"] - missed_before
        if missed:
            reason = "their TTL ran out while no node could send them, or another record has their id"
            _log.warning("scheduled messages were not sent by this node", count=missed, reason=reason)
