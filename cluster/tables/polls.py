"""Ask all nodes whether they hold a change of a table.

A poll is flooded, and each answer goes back the way that the poll came, so this needs no routing table. A
node answers once it holds the keys and has tried to save them. It names its peers and the nodes that it has
lost, because the asking node may not know them.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Any

from msgspec.structs import replace

from cluster.protocol import engine_io as io
from cluster.protocol import table_messages as m
from cluster.protocol.engine_io import Effect, Now
from cluster.protocol.messages import Hello
from cluster.tables.table import Table

_PollMessage = m.TokenPoll | m.RegistryPoll
Answer = m.TokenAnswer | m.RegistryAnswer

# How long a poll is kept: longer than anybody waits for it.
POLL_S = 30.0
# Beyond it the oldest is dropped, and its missing answers count as unconfirmed. At most 20 MB of keys.
POLLS_MAX = 256
ANSWERS_MAX = 16_384
RELAYS_MAX = 64

# The values of `TableAnswer.state`.
SAVED, IN_MEMORY, NOT_SAVED = "saved", "memory", "failed"


@dataclass(slots=True)
class _Poll:
    message: _PollMessage
    sender: bytes | None  # None if it is ours
    ends_s: float
    missing: list[Any]  # see `Table.wanted_by`
    version: int | None = None  # of the first table that had all keys
    answered: bool = False
    answers: dict[bytes, Answer] = field(default_factory=dict[bytes, Answer])


class Polls:
    """The open polls of one table, our own and those that this node passes on.

    `saved_version` is the version of the table on the disk, or None on a node without one. `linked` and
    `lost` return the nodes that an answer names, by id.
    """

    def __init__(self, node_id: bytes, table: Table[Any], peers: Collection[bytes]) -> None:
        self._node_id = node_id
        self._table = table
        self._peers = peers  # a live view
        self._polls: dict[tuple[bytes, int], _Poll] = {}  # oldest first
        self._name, self._access = "", 0
        self.saved_version: int | None = None
        self.linked: Callable[[], Mapping[bytes, str]] = dict
        self.lost: Callable[[], Mapping[bytes, str]] = dict

    def introduce(self, ours: Hello) -> None:
        self._name, self._access = ours.name, ours.access

    def answers(self, number: int) -> dict[bytes, Answer]:
        """Return the answers to our poll by node, our own included."""
        poll = self._polls.get((self._node_id, number))
        return {} if poll is None else poll.answers

    def start(self, message: _PollMessage, now: Now) -> list[Effect]:
        return self._open(message, None, now)

    def asked(self, peer: bytes, message: _PollMessage, now: Now) -> list[Effect]:
        known = message.origin == self._node_id or (message.origin, message.number) in self._polls
        return [] if known else self._open(message, peer, now)

    def link_up(self, peer: bytes, now: Now) -> list[Effect]:
        """Send the latest polls to a new peer, because a user may still wait for its answer."""
        self.expire(now)
        return [io.Send(peer, poll.message) for poll in list(self._polls.values())[-16:]]

    def answered(self, answer: Answer) -> list[Effect]:
        poll = self._polls.get((answer.origin, answer.number))
        if poll is None or answer.relayed >= RELAYS_MAX:
            return []
        if poll.sender is None:
            if len(poll.answers) < ANSWERS_MAX:
                poll.answers[answer.node] = answer
            return [io.TableChanged(self._table.feature)]
        if poll.sender not in self._peers:
            return []
        return [io.Send(poll.sender, replace(answer, relayed=answer.relayed + 1))]

    def saved(self, event: io.TableSaved) -> list[Effect]:
        if event.ok:
            self.saved_version = event.version
        return self.answer_due(tried_version=event.version)

    def answer_due(self, tried_version: int = -1) -> list[Effect]:
        return [effect for poll in self._polls.values() for effect in self._answer(poll, tried_version)]

    def expire(self, now: Now) -> None:
        while self._polls:
            oldest = next(iter(self._polls))
            if len(self._polls) <= POLLS_MAX and now.s < self._polls[oldest].ends_s:
                return
            del self._polls[oldest]

    def _open(self, message: _PollMessage, sender: bytes | None, now: Now) -> list[Effect]:
        poll = _Poll(message, sender, now.s + POLL_S, list(self._table.wanted_by(message)))
        self._polls[message.origin, message.number] = poll
        self.expire(now)
        onward = [io.Send(peer, message) for peer in self._peers if peer not in (sender, message.origin)]
        # After a failure, the disk is tried again for each poll.
        return [*onward, io.SaveTable(self._table.feature), *self._answer(poll, -1)]

    def _answer(self, poll: _Poll, tried_version: int) -> list[Effect]:
        if poll.answered:
            return []
        while poll.missing:
            if not self._table.holds(poll.missing[-1]):
                return []
            poll.missing.pop()
        if poll.version is None:
            poll.version = self._table.version
        if self.saved_version is None:
            state = IN_MEMORY
        elif self.saved_version >= poll.version:
            state = SAVED
        elif tried_version >= poll.version:
            state = NOT_SAVED
        else:
            return []
        poll.answered = True
        asked = poll.message
        linked, lost = _named(self.linked()), _named(self.lost())
        own = self._node_id, self._name, state, self._access
        return self.answered(self._table.answer_message(asked.origin, asked.number, *own, 0, linked, lost))


def _named(names: Mapping[bytes, str]) -> list[m.NamedNode]:
    return [m.NamedNode(node, name) for node, name in islice(names.items(), m.NAMED_MAX)]
