"""The task that drives the `Monitor`."""

from cluster.pacing import LogLimit
from cluster.registry.machines import MEMBERS_MAX, Machines
from eventbus.log import Logger
from node.apps.alerts.members.monitor import RETRY_S, Monitor
from node.apps.alerts.runtime import Runtime

_log = Logger("dayfly.node")


async def run_monitor(monitor: Monitor, machines: Machines, runtime: Runtime) -> None:
    """Run until cancelled. While all members are present, it sleeps."""
    cluster = runtime.cluster
    timer = runtime.new_timer("monitor")
    limit = LogLimit()
    id = saved_id = machines.own_id
    runtime.listen_to_registry(lambda _: timer.wake(), "alerts")
    while True:
        # The ids differ if the last attempt to save a new one has failed.
        await timer.sleep(monitor.wait_s if id == saved_id else min(monitor.wait_s, RETRY_S))
        if cluster.is_leaving:  # the links end because this node stops
            return
        id = machines.own_id
        if id != saved_id and await runtime.save_member_id(id):
            saved_id = id
            _log.warning("another machine runs with a copy of this data directory; this one is a new member")
        now = runtime.now()
        for event in monitor.tick(cluster.contacts(now), now, ready=cluster.ready):
            cluster.feed(event)
        for text in monitor.stored:
            _log.warning("posted a notice", text=text)
        if monitor.refusal and limit.allows(now.s, "refused"):
            _log.error("cannot post that a machine is down or back", reason=monitor.refusal)
        if machines.is_beyond_limit and limit.allows(now.s, "full"):
            _log.error(f"the cluster has {MEMBERS_MAX} members, so this machine is none; use dayfly forget")
