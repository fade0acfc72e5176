"""The warnings about watched machines that run, but keep crashing or stay behind. No I/O and no clock.

They are the view of one node, so they change no summary and reach no destination.
"""

from collections.abc import Sequence

from cluster.engine.contacts import Contact
from cluster.registry.crashes import CRASHES_MS
from cluster.status import PeerView
from node.apps.alerts.status.links import long_out_of_sync
from node.schema.backlog import BEHIND_RECORDS, about_records
from node.schema.notify import WarningView

# One crash, or a second one while somebody repairs the machine, is not a loop.
CRASHES_WARN = 3


def crash_warnings(name: str, crashes: int) -> list[WarningView]:
    """Warn of a crash loop. Each absence in such a loop may be too short for a notice."""
    if crashes < CRASHES_WARN:
        return []
    found = f"{name} has restarted {crashes} times in {CRASHES_MS // 60_000} minutes without a clean stop"
    return [WarningView(found, f"read the log on {name}, and check its memory and its power supply")]


def trailing_warnings(held: int, peers: Sequence[PeerView], contacts: Sequence[Contact]) -> list[WarningView]:
    """Warn of each peer that has been behind this node, which has `held` records, for a while.

    Such a peer may not know it, because the pings that would tell it wait behind the backlog.
    """
    found: list[WarningView] = []
    for peer in long_out_of_sync(peers, contacts):
        # Unlike `describe_backlog`, this ignores a small share: the peer's count is the older one.
        if not peer.in_sync and peer.records is not None and held - peer.records >= BEHIND_RECORDS:
            behind = f"{peer.name} is behind this node by {about_records(held - peer.records)}"
            found.append(
                WarningView(behind, f"check the CPU, the disk and the link of {peer.name}, or post less")
            )
    return found
