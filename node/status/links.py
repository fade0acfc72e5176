"""The status's warnings about missing links to other nodes, and about a missing membership."""

from cluster.registry.machines import MEMBERS_MAX
from cluster.status import ClusterStatus
from node.schema.notify import WarningView


def link_warnings(cluster: ClusterStatus, is_cut_off: bool) -> list[WarningView]:
    """Return the warnings. If `is_cut_off`, the summary already says that this node is alone."""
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
