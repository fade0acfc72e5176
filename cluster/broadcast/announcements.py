"""The queue of IHAVEs. They wait for a moment, so that one message announces many records."""

from collections.abc import Callable, Collection, Sequence
from random import Random

from cluster.membership.member_list import MemberList
from cluster.membership.topology import Topology
from cluster.protocol.engine_io import Effect, Now, Send
from cluster.protocol.messages import FACTS, IHAVE_DIGESTS_MAX, IHave

# Batches IHAVEs, which leaves the CPU to the pushes. Against 1 ms, the last of 10 nodes on 2 cores has a
# record 1.1 ms sooner, but the last records of a crashed origin arrive 9 ms later
# (docs/contributing/decisions/0005).
ANNOUNCE_DELAY_S = 0.010

# Between rounds of IHAVEs. At 10 ms, with 10 nodes and 5,000 records/s, the rounds cost a receiver as much as
# the records.
ANNOUNCE_PAUSE_S = 0.050

# Batches the IHAVEs of member facts.
FACT_ANNOUNCE_DELAY_S = 1.0

RANDOM_NEIGHBOURS = 2


class Announcements:
    """Holds what is still to be announced.

    Attributes:
        records_due_s, facts_due_s: when `tick` sends the waiting records and member facts, if there are any.
    """

    def __init__(
        self, peers: Collection[bytes], members: MemberList, topology: Topology, rng: Random
    ) -> None:
        self._peers = peers  # a live view
        self._members = members
        self._topology = topology
        self._rng = rng
        self._records: dict[tuple[bytes, bytes], list[bytes]] = {}  # by origin and sender
        self._facts: list[bytes] = []
        self._queued_version = 0  # of the graph
        self._sent_s = -ANNOUNCE_PAUSE_S
        self.records_due_s: float | None = None
        self.facts_due_s: float | None = None

    @property
    def graph_has_changed(self) -> bool:
        """Whether the topology has changed since the oldest waiting record was queued."""
        return self._queued_version != self._topology.version

    def queue(self, origin: bytes, sender: bytes, digests: Sequence[bytes], now: Now) -> None:
        """Queue records or member facts that came from `sender`."""
        records = digests
        if facts := self._members.among(digests):
            records = [d for d in digests if not self._members.has(d)]
            self._facts += facts
            self.facts_due_s = self.facts_due_s or now.s + FACT_ANNOUNCE_DELAY_S
        if records:
            if not self._records:
                self._queued_version = self._topology.version
            self._records.setdefault((origin, sender), []).extend(records)
            due_s = max(now.s + ANNOUNCE_DELAY_S, self._sent_s + ANNOUNCE_PAUSE_S)
            self.records_due_s = self.records_due_s or due_s

    def hurry(self, due_s: float) -> None:
        """Announce the waiting records at `due_s` at the latest."""
        if self.records_due_s is not None:
            self.records_due_s = min(self.records_due_s, due_s)

    def send_early(self, peer: bytes, origins: Collection[bytes]) -> list[Effect]:
        """Announce the waiting records of these origins to one peer. They stay queued for the others."""
        effects: list[Effect] = []
        for (origin, sender), digests in self._records.items():
            if origin in origins and sender != peer:
                effects += announce(peer, origin, digests)
        return effects

    def tick(self, now: Now, targets: Callable[[bytes, bytes], list[bytes]]) -> list[Effect]:
        """Send what is due. `targets(origin, sender)` chooses the peers that hear of a record."""
        effects: list[Effect] = []
        if self.records_due_s is not None and now.s >= self.records_due_s:
            self.records_due_s = None
            self._sent_s = now.s
            for (origin, sender), digests in self._records.items():
                for peer in targets(origin, sender):
                    effects += announce(peer, origin, digests)
            self._records = {}
        if self.facts_due_s is not None and now.s >= self.facts_due_s:
            self.facts_due_s = None
            if facts := [d for d in self._facts if self._members.has(d)]:
                for peer in self.neighbours(set()):
                    effects += announce(peer, FACTS, facts)
            self._facts = []
        return effects

    def neighbours(self, excluded: set[bytes]) -> list[bytes]:
        """Return the two neighbours on the ring of node ids, and two random peers."""
        # Random peers alone miss 3 to 6 % of the nodes in simulations. Along the ring of node ids, an
        # announcement reaches every node that is alive.
        others = sorted(p for p in self._peers if p not in excluded)
        if len(others) <= 2 + RANDOM_NEIGHBOURS:
            return others
        after = next((i for i, p in enumerate(others) if p > self._members.node_id), 0)
        ring = [others[after], others[after - 1]]
        rest = [p for p in others if p not in ring]
        return ring + self._rng.sample(rest, RANDOM_NEIGHBOURS)


def announce(peer: bytes, origin: bytes, digests: Sequence[bytes]) -> list[Effect]:
    """Announce records to one peer at once."""
    parts = (digests[i : i + IHAVE_DIGESTS_MAX] for i in range(0, len(digests), IHAVE_DIGESTS_MAX))
    return [Send(peer, IHave(origin, b"".join(part))) for part in parts]
