"""Give all nodes of a very large simulated cluster one common member list.

In a real large cluster every node learns about every other node from messages. Below `SHARED_FROM` nodes the
simulation does the same. Above that size it would do little else: a thousand nodes need twenty million
messages until all know all, and ten thousand nodes would store a hundred million entries.

So by default all nodes of such a cluster read one list and send no member messages. A node is on the list as
soon as it starts. After its end it stays there for as long as a normal entry lives. Links, pushes and
announcements work as in reality.
"""

from typing import TYPE_CHECKING

from cluster.membership.member_list import MemberList
from cluster.protocol.codec import wire_record
from cluster.protocol.replica import Admitted

if TYPE_CHECKING:
    from tests.sim.host import Host

# Below this size, gossiping the member lists costs the simulation a few minutes at most.
SHARED_FROM = 501


class _Reader(MemberList):
    """The shared member list as one node sees it. The node never has to send or remove entries."""

    def due(self, now_s: float) -> bool:
        """Return that this node never has to announce itself, because it is already on the list."""
        return False

    def overdue(self, now_s: float) -> list[bytes]:
        """Return no node, because none announces itself."""
        return []

    def expire(self, now_s: float) -> None:
        """Remove nothing. `SharedMembers.remove` removes nodes from the list."""


def _grow_tree(tree: bytes, root: Host, by_id: dict[bytes, Host]) -> None:
    parents, queue = {root.node_id: root.node_id}, [root]
    for host in queue:
        trees, parent = host.engine._dissemination._tier.trees, parents[host.node_id]
        trees.plant(tree, parent, host.links)
        if host is not root:
            trees.received_first(tree, parent)
        for child in [peer for peer in host.links if peer not in parents]:
            parents[child] = host.node_id
            trees.grafted(tree, child)
            queue.append(by_id[child])


class SharedMembers:
    def __init__(self) -> None:
        self._list = MemberList(bytes(16))

    def add(self, host: Host) -> None:
        """Add a node that has started to the list, and let it read the list."""
        self._publish(host, leaving=False)
        members = host.engine.members
        members.__class__ = _Reader
        members._known, members._by_digest = self._list._known, self._list._by_digest
        members._at, members._ids = self._list._at, self._list._ids

    def remove(self, host: Host) -> None:
        self._publish(host, leaving=True)

    def hand_out(self, hosts: list[Host]) -> None:
        """Give each node a whole list of its own, as in a cluster that has run for a while.

        Their next facts are spread evenly over one period, and follow trees of shortest paths.
        """
        facts, by_id = [], {host.node_id: host for host in hosts}
        for place, host in enumerate(hosts, 1):
            members = host.engine.members
            members.__class__ = MemberList
            members._known, members._by_digest, members._at, members._ids = {}, {}, {}, []
            digest = members.publish(host.now(), place / len(hosts))
            facts.append(wire_record(members.lookup(digest)))
            _grow_tree(members.tree(digest), host, by_id)
        for host in hosts:
            host.engine.members.admit(facts, host.now(), Admitted())

    def _publish(self, host: Host, *, leaving: bool) -> None:
        """Add a node's entry for all nodes at once, as if its message had reached all of them."""
        own = MemberList(host.node_id)
        own.met(host.hello(""), host.address.rpartition(":")[0])
        fact = own.lookup(own.publish(host.now(), leaving=leaving))
        assert fact is not None, "an entry that was just published is on the list"
        self._list.admit([wire_record(fact)], host.now(), Admitted())
