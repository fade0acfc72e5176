"""Keep the token table equal on all nodes.

Changes are flooded. On a new link each side sends the buckets that differ from the other's `Hello`, and each
sync round compares a hash. The outbox sends entries before records, so a node has merged all that its peer
knew before it gets a record from it.
"""

from collections.abc import Iterable, Sequence

from cluster.protocol import engine_io as io
from cluster.protocol import messages as m
from cluster.protocol.engine_io import Effect, Now
from cluster.tokens.entry import Entry
from cluster.tokens.polls import Polls
from cluster.tokens.table import Table, from_wire, to_wire

# Between two answers to one peer's `TokenWant`, each of which can cost a pass over the table.
WANT_GAP_S = 1.0


class Exchange:
    """Takes part on the links where both `Hello`s have `TOKENS_FEATURE`.

    Attributes:
        awaited: the peers that linked while this node was starting, and whose tables have not yet arrived.
    """

    def __init__(self, node_id: bytes, interval_s: float) -> None:
        self.table = Table()
        self._interval_s = interval_s
        self._peers: dict[bytes, float] = {}  # when each may next be answered
        self.polls = Polls(node_id, self.table, self._peers.keys())
        self.awaited: set[bytes] = set()
        self.deadline_s: float | None = None

    def restore(self, entries: Iterable[Entry]) -> None:
        """Load what the disk holds, before the first link. From now on, changes are saved."""
        for entry in entries:
            self.table.merge(entry, bounded=False)
        self.polls.saved_version = self.table.version

    def link_up(self, event: io.LinkUp, now: Now, *, starting: bool) -> list[Effect]:
        if m.TOKENS_FEATURE not in event.hello.features or m.TOKENS_FEATURE not in event.ours.features:
            return []
        peer = event.hello.node_id
        self._peers[peer] = now.s
        if starting:
            self.awaited.add(peer)
        if self.deadline_s is None:
            self.deadline_s = now.s + self._interval_s
        self.polls.introduce(event.ours)
        return [_send(peer, self.table.differing(event.hello.tokens)), *self.polls.link_up(peer, now)]

    def link_down(self, peer: bytes) -> None:
        self._peers.pop(peer, None)
        self.awaited.discard(peer)

    def tick(self, now: Now) -> list[Effect]:
        if self.deadline_s is None or now.s < self.deadline_s:
            return []
        self.deadline_s = now.s + self._interval_s if self._peers else None
        self.polls.expire(now)
        if not self.table:  # no peer can lack anything of it
            return []
        message = m.TokenHash(self.table.hash)
        return [io.Send(peer, message) for peer in self._peers]

    def handle(self, event: io.TokenInput, now: Now) -> list[Effect]:
        if isinstance(event, io.ChangeTokens):
            return self._merge(event.entries, None)
        if isinstance(event, io.PollTokens):
            return self.polls.start(event, now)
        return self.polls.saved(event)

    def received(self, peer: bytes, message: m.TokenMessage, now: Now) -> list[Effect]:
        if peer not in self._peers:
            return []
        match message:
            case m.TokenEntries():
                return self._entries_received(peer, message)
            case m.TokenHash():
                differs = message.hash != self.table.hash
                return [io.Send(peer, m.TokenWant(self.table.hashes))] if differs else []
            case m.TokenWant():
                if now.s < self._peers[peer]:
                    return []
                self._peers[peer] = now.s + WANT_GAP_S
                return [_send(peer, self.table.differing(message.hashes))]
            case m.TokenPoll():
                return self.polls.asked(peer, message, now)
            case _:
                return self.polls.answered(message)

    def _entries_received(self, peer: bytes, message: m.TokenEntries) -> list[Effect]:
        try:
            entries = [from_wire(wire) for wire in message.entries]
        except ValueError as error:
            return [io.CloseLink(peer, "protocol", f"the peer sent an invalid token: {error}")]
        if not message.more:
            self.awaited.discard(peer)
        return self._merge(entries, peer)

    def _merge(self, entries: Sequence[Entry], sender: bytes | None) -> list[Effect]:
        changed, replaced = list[Entry](), list[Entry]()
        for entry in entries:
            held = self.table.get(entry.key)
            if self.table.merge(entry, bounded=sender is not None):
                changed.append(entry)
                replaced += [] if held is None else [held]
        if not changed:
            return []
        wire = [to_wire(entry) for entry in changed]
        pushes = [io.SendTokens(peer, wire) for peer in self._peers if peer != sender]
        return [io.TokensChanged(changed, replaced), *pushes, io.SaveTokens(), *self.polls.answer_due()]


def _send(peer: bytes, entries: Iterable[Entry]) -> Effect:
    return io.SendTokens(peer, [to_wire(entry) for entry in entries])
