"""Enrol this machine, and drive the `Monitor`."""

from collections.abc import Callable
from functools import partial
from hashlib import sha256
from pathlib import Path

import trio

from cluster.pacing import LogLimit
from cluster.protocol.engine_io import Now
from cluster.registry.machines import MEMBERS_MAX, Enrolment
from cluster.saving import Saver
from cluster.service import ClusterService
from eventbus import Wakeup
from eventbus.log import Logger
from node.data.saved_registry import read_member_id, write_member_id
from node.members.monitor import RETRY_S, Monitor
from node.settings.config import Config

_log = Logger("dayfly.node")


def enrolment_of(config: Config, data_dir: Path | None, name: str, new_id: str) -> Enrolment | None:
    """Return what makes this node a member, and save a new id. Return None if it is no member.

    A machine that has been one stays one. A disk alone is not enough, because the container image always
    has one.
    """
    if data_dir is None:
        return None
    id = read_member_id(data_dir)
    if not id:
        if not (config.key or config.key_file or config.down_after_s):
            return None
        id = sha256(config.member_id.encode()).hexdigest()[:16] if config.member_id else new_id
        try:
            write_member_id(data_dir, id)
        except OSError as error:  # with an id that is not saved, each start would add a member
            _log.error(
                "cannot save this machine's id, so it is neither remembered nor watched; restart the node",
                error=error.strerror or str(error),
            )
            return None
    return Enrolment(id, name, round((config.down_after_s or 0) * 1000), config.forget_on_stop)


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
