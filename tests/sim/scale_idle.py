"""The scenario `idle`: what a settled cluster sends while nobody posts."""

from dataclasses import asdict, dataclass

from cluster.membership.member_list import FACT_S
from tests.sim.scale import Cluster
from tests.sim.world import Violation

# Member facts are announced in batches of a second.
WARM_S = 2.0
# After a start without the shared list, each node's facts must first grow their tree.
COLD_WARM_S = 2 * FACT_S


@dataclass(frozen=True, slots=True)
class IdleReport:
    nodes: int
    messages_per_node_and_s: float
    bytes_per_node_and_s: float

    def figures(self) -> dict[str, float]:
        return asdict(self)


def idle(cluster: Cluster) -> IdleReport:
    """Count all frames. Each node gossips its own member list, even if the nodes have started with one."""
    world, setup = cluster.world, cluster.setup
    if setup.nodes > setup.mesh[0]:  # A full mesh has no member list.
        cluster.gossip_members()
    cluster.run(WARM_S if setup.shared else COLD_WARM_S, "warming up")
    cluster.probe.reset()
    before_bytes = world.totals["bytes"]
    cluster.run(setup.seconds, "idling")
    if any(host.engine.size != setup.nodes for host in world.living()):
        raise Violation("not all nodes count all others")
    node_s = setup.nodes * setup.seconds
    sent_bytes = world.totals["bytes"] - before_bytes
    return IdleReport(setup.nodes, cluster.probe.messages.total() / node_s, sent_bytes / node_s)
