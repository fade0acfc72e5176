"""Keep a table equal on all nodes.

Changes are flooded. A peer's lazy entries go on only to the nodes that it is not linked with. On a new link
each side sends the buckets that differ from the other's `Hello`, and each sync round compares a hash. The
outbox sends entries before records, so a node has merged all that its peer knew before it gets a record from
it. The exception is an entry that many nodes write at once (`relay_sparingly`): in a full mesh, a flood costs
a message for each pair of nodes.
"""

from collections.abc import Callable, Collection, Iterable, Sequence

from cluster.protocol import engine_io as io
from cluster.protocol import table_messages as m
from cluster.protocol.engine_io import Effect, Now
from cluster.tables.polls import Polls
from cluster.tables.table import Keyed, Table

# Between two answers to one peer's `TableWant`, each of which can cost a pass over the table.
WANT_GAP_S = 1.0

# To so many of the next peers on the ring of node ids, an entry is relayed although the sender is linked with
# them. That reaches every node if a link has failed unnoticed, or the sender dies while it sends.
RING_RELAYS = 2


class Exchange[E: Keyed]:
    """Takes part on the links where both `Hello`s have the table's feature.

    Attributes:
        awaited: the peers whose tables have not yet arrived, of those for which `link_up` was told to wait.
        has_compared: whether the table of any peer has arrived since the start.
        on_compared: is called once for each link, when the peer's table has arrived. It gets the peer and the
            hashes in its `Hello`.
    """

    def __init__(self, node_id: bytes, table: Table[E], interval_s: float) -> None:
        self.table = table
        self._node_id = node_id
        self._is_spared: Callable[[E], bool] = lambda _entry: False
        self._neighbours: Callable[[bytes], Collection[bytes]] = lambda _node: ()
        self._interval_s = interval_s
        self._peers: dict[bytes, float] = {}  # when each may next be answered
        self.polls = Polls(node_id, self.table, self._peers.keys())
        self.awaited: set[bytes] = set()
        self.has_compared = False
        self.on_compared: Callable[[bytes, bytes], None] = lambda _peer, _hashes: None
        self._first_hashes: dict[bytes, bytes] = {}  # by peer, until its table has arrived
        self.deadline_s: float | None = None  # when the peers next get the hash; None without peers

    def relay_sparingly(
        self, applies: Callable[[E], bool], neighbours: Callable[[bytes], Collection[bytes]]
    ) -> None:
        """Do not relay the entries that `applies` selects to the `neighbours` of their sender."""
        self._is_spared = applies
        self._neighbours = neighbours

    def restore(self, entries: Iterable[E]) -> None:
        """Load what the disk holds, before the first link. From now on, changes are saved."""
        for entry in entries:
            self.table.merge(entry, bounded=False)
        self.table.flush()
        self.polls.saved_version = self.table.version

    def link_up(self, event: io.LinkUp, now: Now, *, awaited: bool) -> list[Effect]:
        if not all(self.table.feature in hello.features for hello in (event.hello, event.ours)):
            return []
        peer = event.hello.node_id
        self._peers[peer] = now.s
        if awaited:
            self.awaited.add(peer)
        if self.deadline_s is None:
            self.deadline_s = now.s + self._interval_s
        self.polls.introduce(event.ours)
        self._first_hashes[peer] = self.table.hashes_in(event.hello)
        differing = self.table.differing(self._first_hashes[peer])
        return [self._send(peer, differing), *self.polls.link_up(peer, now)]

    def link_down(self, peer: bytes) -> None:
        self._peers.pop(peer, None)
        self._first_hashes.pop(peer, None)
        self.awaited.discard(peer)

    def tick(self, now: Now) -> list[Effect]:
        if self.deadline_s is None or now.s < self.deadline_s:
            return []
        self.deadline_s = now.s + self._interval_s if self._peers else None
        self.polls.expire(now)
        if not self.table:  # no peer can lack anything of it
            return []
        message = self.table.hash_message(self.table.hash)
        return [io.Send(peer, message) for peer in self._peers]

    def handle(self, event: io.TableInput, now: Now) -> list[Effect]:
        if isinstance(event, io.ChangeTable):
            return self._merge(event.entries, None)
        if isinstance(event, io.PollTable):
            return self.polls.start(event.poll, now)
        return self.polls.saved(event)

    def received(self, peer: bytes, message: m.TableMessage, now: Now) -> list[Effect]:
        if peer not in self._peers:
            return []
        match message:
            case m.TokenEntries() | m.RegistryEntries():
                return self._entries_received(peer, message)
            case m.TableHash():
                differs = message.hash != self.table.hash
                return [io.Send(peer, self.table.want_message(self.table.hashes))] if differs else []
            case m.TableWant():
                if now.s < self._peers[peer]:
                    return []
                self._peers[peer] = now.s + WANT_GAP_S
                return [self._send(peer, self.table.differing(message.hashes))]
            case m.TokenPoll() | m.RegistryPoll():
                return self.polls.asked(peer, message, now)
            case _:
                return self.polls.answered(message)

    def _entries_received(self, peer: bytes, message: m.TokenEntries | m.RegistryEntries) -> list[Effect]:
        try:
            entries = [self.table.from_wire(wire) for wire in message.entries]
        except ValueError as error:
            return [io.CloseLink(peer, "protocol", f"the peer sent an invalid entry: {error}")]
        if not message.more and peer in self._first_hashes:
            self.awaited.discard(peer)
            self.has_compared = True
            self.on_compared(peer, self._first_hashes.pop(peer))
        return self._merge(entries, peer)

    def _merge(self, entries: Sequence[E], sender: bytes | None) -> list[Effect]:
        """Merge entries from a peer, or our own if `sender` is None. Flood and save those that were new."""
        changed: list[E] = []
        replaced: list[E] = []
        for entry in entries:
            held = self.table.get(entry.key)
            if self.table.merge(entry, bounded=sender is not None):
                changed.append(entry)
                if held is not None:
                    replaced.append(held)
            elif sender is None and entry == held and self.table.is_lazy(entry):
                changed.append(entry)  # This node has derived it, but neither sent nor saved it.
        if not changed:
            return []
        wire = [self.table.to_wire(entry) for entry in changed]
        name = self.table.feature
        if all(map(self.table.is_lazy, changed)):
            if sender is not None:
                told = {sender, *self._neighbours(sender)}
                relays = [io.SendEntries(peer, name, wire) for peer in self._peers if peer not in told]
                return [io.TableChanged(name, changed, replaced), *relays, *self.polls.answer_due()]
            self.table.version += 1  # A lazy merge does not count as a change that must be saved.
        pushes = [io.SendEntries(peer, name, wire) for peer in self._targets(changed, sender)]
        return [
            io.TableChanged(name, changed, replaced),
            *pushes,
            io.SaveTable(name),
            *self.polls.answer_due(),
        ]

    def _targets(self, changed: Sequence[E], sender: bytes | None) -> list[bytes]:
        """Return the peers to which changed entries go on."""
        peers = [peer for peer in self._peers if peer != sender]
        if sender is None or not all(map(self._is_spared, changed)):
            return peers
        told = self._neighbours(sender)
        ring = sorted(peers, key=lambda peer: (peer < self._node_id, peer))[:RING_RELAYS]
        return [peer for peer in peers if peer in ring or peer not in told]

    def _send(self, peer: bytes, entries: Iterable[E]) -> Effect:
        return io.SendEntries(peer, self.table.feature, [self.table.to_wire(entry) for entry in entries])
