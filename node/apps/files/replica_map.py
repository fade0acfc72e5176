"""Which nodes hold a file, and which relays block it (*barriers*: they keep no files, or lack the space)."""

from collections import Counter
from collections.abc import Iterable

from cluster.client_url import LinkedPeer
from cluster.files.availability import COMPLETE, FETCHING, NO_ROOM, WAITING, Availability
from cluster.files.census import FarNode
from cluster.protocol.messages import CopyReport
from cluster.service import ClusterService
from node.schema.files import BarrierView, CopyView

OFF = "off"


class ReplicaMap:
    def __init__(self, cluster: ClusterService, *, is_off: bool) -> None:
        self._cluster, self._is_off = cluster, is_off
        self._connections, self._swarm = cluster.data_connections, cluster.data_connections.swarm

    def expected(self) -> int:
        """Return how many nodes may keep a file, if this one does."""
        return self._cluster.census.size - len(self.without_files())

    def without_files(self) -> list[bytes]:
        """Return the other nodes that are known to keep no files. Above `--mesh-max`, those are peers."""
        return [node.id for node in self._others() if not node.keeps_files]

    def copies(self, availability: Availability | None) -> list[CopyView]:
        """List this node, then its peers, then the nodes behind them."""
        cluster, me = self._cluster, self._cluster.node_id
        reports, barriers = self._reports(availability), self._barriers(availability) if availability else {}
        names = {barrier: self._name(barrier) for barrier in set(barriers.values())}

        def view(node: bytes, name: str, http: str, unheard: str, via: str = "") -> CopyView:
            report = reports.get(node) or CopyReport(node, unheard)
            barrier = names[barriers[node]] if node in barriers else ""
            return CopyView(
                name=name,
                http=http,
                state=report.state,
                chunks=report.chunks,
                rate=report.rate,
                via=via,
                blocked_by=barrier,
            )

        views = [view(me, cluster.name, cluster.http, OFF if self._is_off else NO_ROOM)]
        views += [view(p.id, p.name, p.http, WAITING if p.keeps_files else OFF) for p in cluster.linked()]
        return views + [
            view(n.id, n.name, "", WAITING if n.keeps_files else OFF, n.via) for n in cluster.census.far()
        ]

    def lost(self, availability: Availability) -> int:
        """Count the chunks that no node is known to hold."""
        is_far = any(report.state == COMPLETE for report in self._swarm.far(availability))
        return 0 if is_far else availability.lost

    def is_coming(self, availability: Availability) -> bool:
        """Return whether chunks that no peer holds yet can be expected from behind the peers."""
        if any(report.state == COMPLETE for report in self._swarm.far(availability)):
            return self._cluster.node_id not in self._barriers(availability)
        # Where nobody reports on those nodes, a peer that fetches is the only sign.
        reporting = self._swarm.routes.relays if self._connections.is_settled else ()
        return any(
            held.state == FETCHING and peer not in reporting for peer, held in availability.peers.items()
        )

    def obstacle(self, availability: Availability) -> str:
        """Name the node that keeps a file from this one, as a clause. Empty if there is none."""
        me, barriers = self._cluster.node_id, self._barriers(availability)
        node = barriers.get(me) or next(iter(self._closed().values()), None)
        if node is None:
            return ""
        if node in self._swarm.routes.keepers:
            return f"{self._name(node)} is in between and has no room for it; raise its --files-max"
        return f"{self._name(node)} is in between and keeps no files; start it with --files on-demand"

    def barriers(self, availabilities: Iterable[Availability]) -> list[BarrierView]:
        """List the relays that block all files, then those that lack space for some."""
        routes, closed = self._swarm.routes, self._closed()
        behind, files = dict[bytes, set[bytes]](), Counter[bytes]()
        for node, barrier in closed.items():
            behind.setdefault(barrier, set()).add(node)
        for availability in availabilities if routes.hops or routes.apart else ():
            if any(report.state == NO_ROOM for report in self._reports(availability).values()):
                stopped = {n: b for n, b in self._barriers(availability).items() if b in routes.keepers}
                files.update(set(stopped.values()))
                for node, barrier in stopped.items():
                    behind.setdefault(barrier, set()).add(node)
        return [
            BarrierView(self._name(b), NO_ROOM if files[b] else OFF, sorted(map(self._name, nodes)), files[b])
            for b, nodes in behind.items()
        ]

    def _closed(self) -> dict[bytes, bytes]:
        """Return the keepers behind nodes that keep no files. If this is such a node, those behind it."""
        routes, me = self._swarm.routes, self._cluster.node_id
        if not self._connections.is_settled:
            return {}
        if not self._is_off:
            return routes.barriers([me])
        peers = [peer.id for peer in self._cluster.linked() if peer.keeps_files]
        return {node: barrier for node, barrier in routes.barriers(peers[:1]).items() if barrier == me}

    def _barriers(self, availability: Availability) -> dict[bytes, bytes]:
        if not self._connections.is_settled:
            return {}
        reports = self._reports(availability).values()
        sources = [report.node for report in reports if report.state == COMPLETE]
        full = {report.node for report in reports if report.state == NO_ROOM}
        return self._swarm.routes.barriers(sources, full)

    def _reports(self, availability: Availability | None) -> dict[bytes, CopyReport]:
        if availability is None:
            return {}
        me = self._cluster.node_id
        own = CopyReport(
            me,
            availability.state,
            availability.count(availability.bits),
            availability.rate,
            availability.keeps,
        )
        return {
            r.node: r
            for r in (*self._swarm.far(availability), *map(availability.report, availability.peers), own)
        }

    def _others(self) -> list[LinkedPeer | FarNode]:
        return [*self._cluster.linked(), *self._cluster.census.far()]

    def _name(self, node: bytes) -> str:
        if node == self._cluster.node_id:
            return self._cluster.name
        return next((other.name for other in self._others() if other.id == node), "") or node.hex()[:8]
