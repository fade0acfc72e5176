"""Drive the `Monitor`."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

import trio

from cluster.pacing import LogLimit
from cluster.protocol.engine_io import Now
from cluster.registry.machines import MEMBERS_MAX
from cluster.saving import Saver
from cluster.service import ClusterService
from eventbus import Wakeup
from eventbus.log import Logger
from node.apps.alerts.members.monitor import RETRY_S, Monitor
from node.data.saved_registry import write_member_id

_log = Logger("dayfly.node")


async def run_monitor(
    monitor: Monitor, cluster: ClusterService, data_dir: Path, clock: Callable[[], Now]
) -> None:
    """Run until cancelled. While all members are present, it sleeps."""
    machines = cluster.registry.machines
    wakeup = Wakeup()
    limit = LogLimit()
    saver = Saver(lambda why: _log.error("cannot save this machine's new id", error=why))
    saved_id = machines.own_id
    cluster.registry.listeners.append(lambda _: wakeup.notify())
    while True:
        with trio.move_on_after(min(monitor.wait_s, RETRY_S) if saver.error else monitor.wait_s):
            await wakeup.take()
        if cluster.is_leaving:  # the links end because this node stops
            return
        id = machines.own_id
        if id != saved_id and await saver.write(partial(write_member_id, data_dir, id)):
            saved_id = id
            _log.warning("another machine runs with a copy of this data directory; this one is a new member")
        now = clock()
        for event in monitor.tick(cluster.contacts(now), now, ready=cluster.ready):
            cluster.feed(event)
        for text in monitor.stored:
            _log.warning("posted a notice", text=text)
        if monitor.refusal and limit.allows(now.s, "refused"):
            _log.error("cannot post that a machine is down or back", reason=monitor.refusal)
        if machines.is_beyond_limit and limit.allows(now.s, "full"):
            _log.error(f"the cluster has {MEMBERS_MAX} members, so this machine is none; use dayfly forget")
