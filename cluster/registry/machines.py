"""The members: the machines that the cluster remembers, whether or not they run.

A node has a new id after each start. A member's id stays in its data directory, and its entry `member/ID`
names the node that last ran there.

- Only the machine writes its entry, and it corrects whatever else it finds there. So a forgotten machine that
  returns is a member again, and an old disk undoes nothing for long.
- A member is *present* if its node is reached. Until its new entry arrives, or if it went back to a release
  without a registry, a node of its name that is no other member's stands for it.
- Two nodes with copies of one data directory overwrite each other's entry, and each lists the node that it
  replaced. A node that finds itself in that list has a running twin. The later one takes a new id.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Final

from msgspec import Meta, Struct

from cluster.membership.hyparview import HyParView
from cluster.membership.peers import Membership
from cluster.membership.roster import KnownNode, Roster, is_called
from cluster.protocol.engine_io import Now
from cluster.protocol.fields import Text
from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.table import RegistryTable, read_value

# The kinds of entries that a member's id names. `node/members/monitor.py` writes the last two.
MEMBER: Final = "member"
ABSENCE: Final = "absence"
NOTICE: Final = "notice"

MEMBERS_MAX = 256
# An entry with a longer id is ignored, because the key of its absence might not fit a `RegistryKey`.
ID_CHARS_MAX = 64
# How many earlier nodes and optional `--join` values an entry keeps.
EARLIER_MAX, JOINS_MAX = 4, 16

Name = Annotated[str, Meta(max_length=80, pattern=r"^[^\x00-\x1f\x7f-\x9f]+\Z")]
TimeMs = Annotated[int, Meta(ge=0, le=2**53)]
_NodeHex = Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")]


@dataclass(frozen=True, slots=True)
class Enrolment:
    """What makes this node a member. `down_after_ms` is 0 if it is not watched."""

    id: str
    name: str
    down_after_ms: int = 0


class MemberValue(Struct, frozen=True):
    """The value of `member/ID`.

    Attributes:
        node, started: the id and the start of the node that wrote it.
        address: its peer address as others see it; empty before its first link.
        earlier: the nodes that the entry named before, the latest last.
        optional_joins: its `--join` values that it no longer waits for.
    """

    name: Name
    node: _NodeHex
    started: TimeMs
    address: Text = ""
    down_after_ms: TimeMs = 0
    earlier: tuple[_NodeHex, ...] = ()
    optional_joins: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Machine:
    """Another member.

    Attributes:
        node: the id of the node that stands for it now, or else the one in its entry.
        known: its last node in the roster, if it has been reached since this node's start.
    """

    id: str
    value: MemberValue
    is_present: bool
    node: str
    known: KnownNode | None

    def is_called(self, key: str) -> bool:
        return is_called(key, self.node, self.value.name, self.value.address) or key == self.id


class Machines:
    """The members as this node sees them.

    `own_id` is empty on a node that is no member. Its driver saves it when it changes.
    """

    def __init__(
        self,
        table: RegistryTable,
        enrolment: Enrolment | None,
        membership: Membership,
        hyparview: HyParView,
        roster: Roster,
    ) -> None:
        self.own_id = enrolment.id if enrolment else ""
        self._table = table
        self._enrolment = enrolment
        self._membership, self._candidates = membership, membership.candidates
        self._hyparview = hyparview
        self._roster = roster
        self._node = membership.node_id.hex()
        self._started_ms: int | None = None
        self._entries: dict[str, RegistryEntry] = {}
        self._values: dict[str, MemberValue] = {}
        self._known: dict[str, KnownNode] = {}  # the roster drops a node after a day

    def __len__(self) -> int:
        return len(self._values)

    @property
    def own(self) -> MemberValue | None:
        return self._values.get(self.own_id)

    @property
    def has_others(self) -> bool:
        return any(id != self.own_id for id in self._values)

    def addresses(self) -> dict[str, str]:
        """Return the names of the other members by their addresses. Nothing if this node is no member."""
        if not self.own_id:
            return {}
        return {value.address: value.name for id, value in self._values.items() if id != self.own_id}

    def others(self) -> list[Machine]:
        if not self.has_others:
            return []
        roster = self._roster
        reached = {node.hex(): known.profile.name for node, known in roster.present.items()}
        reached |= {each.node_id.hex(): each.fact.name for each in self._hyparview.others}
        reached |= {node.hex(): peer.hello.name for node, peer in self._membership.peers.items()}
        present = self._match(reached)
        departed = self._match({node.hex(): known.profile.name for node, known in roster.departed.items()})
        machines: list[Machine] = []
        for id, value in self._values.items():
            if id != self.own_id:
                node = present.get(id) or departed.get(id) or value.node
                key = bytes.fromhex(node)
                known = roster.present.get(key) or roster.departed.get(key)
                if known is not None:
                    self._known[id] = known
                elif id in present:  # above `--mesh-max` there is no roster
                    self._known.pop(id, None)
                machines.append(Machine(id, value, id in present, node, self._known.get(id)))
        return machines

    def _match(self, names: Mapping[str, str]) -> dict[str, str]:
        """Return which of these nodes stands for each member. No node stands for two."""
        found = {id: value.node for id, value in self._values.items() if value.node in names}
        taken = set(found.values())
        spare = {name: node for node, name in names.items() if node not in taken}
        for id, value in sorted(self._values.items(), key=lambda item: -item[1].started):
            if id not in found and id != self.own_id and value.name in spare:
                found[id] = spare.pop(value.name)
        return found

    def follow(self, own_address: str, now: Now) -> list[RegistryEntry]:
        """Update the members after a change of the table or the graph. Return what this node must write."""
        before = self._values
        entries = self._table.of_kind(MEMBER)
        if entries != self._entries:
            self._entries = dict(entries)
            ids = sorted(id for id in entries if 0 < len(id) <= ID_CHARS_MAX)
            self._values = {id: v for id in ids if (v := read_value(entries[id], MemberValue))}
            self._known = {id: known for id, known in self._known.items() if id in self._values}
        if before or self._values:
            self._drop_ended(before)
            others = self.others()
            nodes = {bytes.fromhex(machine.node) for machine in others}
            self._candidates.make_optional(nodes, {machine.value.address for machine in others})
        return self._enrol(own_address, now)

    def _drop_ended(self, before: Mapping[str, MemberValue]) -> None:
        """Stop missing the earlier nodes of members, and the members that another node has forgotten."""
        current = {value.node for value in self._values.values()}
        earlier = {node for value in self._values.values() for node in value.earlier} - current
        for node in [node for node in self._roster.departed if node.hex() in earlier]:
            self._candidates.forget(self._roster.forget(node.hex()))
        for id, value in before.items():
            if id not in self._values and id != self.own_id:
                self._candidates.forget(self._roster.forget(value.node), value.address)

    def _enrol(self, own_address: str, now: Now) -> list[RegistryEntry]:
        """Return this node's own entry, if the table lacks it or has it otherwise."""
        if self._enrolment is None:
            return []
        if self._started_ms is None:
            self._started_ms = now.wall_ms
        started = self._started_ms
        held = self.own
        if held and self._node in held.earlier and (held.started, held.node) < (started, self._node):
            # A twin that started earlier runs with a copy of this data directory.
            self.own_id = self._node[:16]
            held = None
        if held is None and len(self._values) >= MEMBERS_MAX:
            return []
        earlier: tuple[str, ...] = ()
        if held is not None:
            earlier = tuple(node for node in (*held.earlier, held.node) if node != self._node)
            self._candidates.make_optional((), held.optional_joins)
        value = MemberValue(
            self._enrolment.name,
            self._node,
            started,
            own_address or (held.address if held else ""),
            self._enrolment.down_after_ms,
            earlier[-EARLIER_MAX:],
            tuple(sorted(self._candidates.optional))[:JOINS_MAX],
        )
        return [] if value == held else [self._table.edit(f"{MEMBER}/{self.own_id}", value, now.wall_ms)]

    def forget(self, key: str, now: Now) -> list[RegistryEntry]:
        """Return the tombstones for the absent members with this name, address or id.

        A notice stays, so that the machine still says that it is back if it ever returns.
        """
        gone = [machine.id for machine in self.others() if not machine.is_present and machine.is_called(key)]
        return [
            self._table.tombstone(f"{kind}/{id}", now.wall_ms)
            for id in gone
            for kind in (MEMBER, ABSENCE)
            if id in self._table.of_kind(kind)
        ]
