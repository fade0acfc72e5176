"""The status's warnings about missing links to other nodes, a missing membership, and a backlog."""

from collections.abc import Sequence

from cluster.engine.contacts import Contact
from cluster.registry.machines import MEMBERS_MAX
from cluster.status import ClusterStatus, PeerView, sync_ages_s
from node.schema.backlog import BEHIND_FIX, describe_backlog
from node.schema.notify import WarningView

# A shorter backlog is usual after a burst.
BEHIND_WARN_S = 60.0


def link_warnings(cluster: ClusterStatus, is_cut_off: bool) -> list[WarningView]:
    """Return the warnings. If `is_cut_off`, the summary already says that this node is alone."""
    if refused := _refused_peers(cluster):
        names = refused[0].name or refused[0].address
        if len(refused) > 1:
            names += f" and {len(refused) - 1} more"
        return [WarningView(f"this node cannot link with {names} ({refused[0].error})", "run dayfly doctor")]
    if cluster.heard_in_vain:
        count = len(cluster.heard_in_vain)
        others = "1 node" if count == 1 else f"{count} nodes"
        found = f"this node hears {others} and cannot connect"
        return [WarningView(found, "check the firewall; dayfly doctor names the ports")]
    # A member that is not watched, such as a laptop, may be away.
    is_anyone_expected = any(peer.down_after_s or not peer.member for peer in cluster.peers)
    if cluster.isolated and is_anyone_expected and not is_cut_off:
        return [WarningView("this node should have peers and has none", "run dayfly doctor")]
    if cluster.is_beyond_limit:
        found = f"this machine is not watched: the cluster already has {MEMBERS_MAX} members"
        return [WarningView(found, "make room: dayfly forget NAME")]
    return []


def backlog_warnings(
    held: int, peers: Sequence[PeerView], contacts: Sequence[Contact], now_s: float
) -> list[WarningView]:
    """Warn if this node, which has `held` records, has been behind a peer for a while."""
    ages_s = sync_ages_s(peers, contacts, now_s)
    # A contact also counts as in sync if a full store keeps the two from agreeing. That has its own warning.
    differing = {contact.node_id.hex() for contact in contacts if not contact.in_sync}
    overdue = [peer for peer in peers if peer.id in differing and ages_s[peer.id] >= BEHIND_WARN_S]
    if backlog := describe_backlog(held, overdue):
        return [WarningView(f"this node is {backlog}", BEHIND_FIX)]
    return []


def _refused_peers(cluster: ClusterStatus) -> list[PeerView]:
    """Return the nodes of this cluster whose link either side has refused. Clocks have their own warning."""
    refused = [peer for peer in cluster.peers if peer.code not in ("", "clock")]
    known = [peer for peer in refused if peer.name]
    if known or any(peer.is_running for peer in cluster.peers):
        return known
    # A node without a disk knows no names after a restart. Other refusals of a nameless node may concern a
    # stranger, but the rules are compared only between nodes of one cluster.
    return [peer for peer in refused if peer.code == "rules"]
