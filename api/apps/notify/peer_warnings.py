"""Gather the warnings about other machines, for the status and for `/v1/warnings`."""

from collections.abc import Sequence

from cluster.status import PeerView
from node.apps.alerts.members.notices import series_name
from node.apps.alerts.status.peer_warnings import crash_warnings, trailing_warnings
from node.node import Node
from node.schema.notify import WarningView


def peer_warnings(node: Node, peers: Sequence[PeerView]) -> list[WarningView]:
    """Return the warnings about those of `peers` that are watched, and not paused."""
    now, pauses, crashes = node.now(), node.checks.pauses, node.cluster.registry.machines.crashes
    watched = [p for p in peers if p.down_after_s and not pauses.until(series_name(p.name), now.wall_ms)]
    found = [each for p in watched for each in crash_warnings(p.name, crashes.count(p.member, now.wall_ms))]
    held = node.store_statistics().records
    return found + trailing_warnings(held, watched, node.cluster.contacts(now).peers)
