"""The members: the machines that the cluster remembers, whether or not they run.

A node has a new id after each start. A member's id stays in its data directory, and its entry `member/ID`
names the node that last ran there.

- Only the machine writes its entry (`own_entry.py`).
- A member is *present* if its node runs (`liveness.py`). Until its new entry arrives, or if it was started
  without its data directory, a node of its name that is no other member's stands for it.
- Member facts are slower than entries, and not having heard of a node is no reason to miss it. So while facts
  count, a member is also present until the member list has filled, and for `FILL_S` after it has written its
  entry or ended its absence.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from math import inf
from typing import Annotated, Final

from msgspec import Meta, Struct

from cluster.membership.candidates import Candidates
from cluster.membership.liveness import FILL_S, Liveness
from cluster.membership.roster import KnownNode, is_called
from cluster.protocol.engine_io import Now
from cluster.protocol.fields import Text
from cluster.protocol.messages import Profile
from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.crashes import Crashes
from cluster.registry.table import RegistryTable, read_value
from validator import FUTURE_MS_MAX

# The kinds of entries that a member's id names. `node/apps/alerts/members/monitor.py` writes the last two.
MEMBER: Final = "member"
REPLACED: Final = "replaced"
ABSENCE: Final = "absence"
NOTICE: Final = "notice"

MEMBERS_MAX = 256
# An entry with a longer id is ignored, because the key of its absence might not fit a `RegistryKey`.
ID_CHARS_MAX = 64

# A relay whose clock was set keeps its old links until their next ping or their timeout. Meanwhile, nodes
# with different clocks seem to reach each other.
RELAYED_S_MIN = 15.0

Name = Annotated[str, Meta(max_length=80, pattern=r"^[^\x00-\x1f\x7f-\x9f]+\Z")]
TimeMs = Annotated[int, Meta(ge=0, le=2**53)]
_NodeHex = Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")]


@dataclass(frozen=True, slots=True)
class Enrolment:
    """What makes this node a member. `down_after_ms` is 0 if it is not watched."""

    id: str
    name: str
    down_after_ms: int = 0
    forget_on_stop: bool = False


class MemberValue(Struct, frozen=True):
    """The value of `member/ID`.

    Attributes:
        node, started: the id and the start of the node that wrote it.
        address: its peer address as others see it; empty before its first link.
        earlier: the nodes that the entry named before, the latest last.
        optional_joins: its `--join` values that it no longer waits for.
        enrolled: the start of the node that brought it into the cluster; 0 if the stored entry lacks it.
    """

    name: Name
    node: _NodeHex
    started: TimeMs
    address: Text = ""
    down_after_ms: TimeMs = 0
    earlier: tuple[_NodeHex, ...] = ()
    optional_joins: tuple[str, ...] = ()
    enrolled: TimeMs = 0


class Replacement(Struct, frozen=True):
    """The value of `replaced/ID`: at the time `at`, that member has retired those with the ids `old`."""

    name: Name
    old: tuple[Annotated[str, Meta(max_length=ID_CHARS_MAX)], ...]
    at: TimeMs


def has_many_writers(entry: RegistryEntry) -> bool:
    """Whether every observer may write this entry at the same moment."""
    return entry.key.startswith((f"{ABSENCE}/", f"{NOTICE}/"))


@dataclass(frozen=True, slots=True)
class Machine:
    """Another member.

    Attributes:
        node: the id of the node that stands for it now, or else the one in its entry.
        known: its last node, if it has been reached since this node's start.
    """

    id: str
    value: MemberValue
    is_present: bool
    node: str
    known: KnownNode | None

    def is_called(self, key: str) -> bool:
        return is_called(key, self.node, self.value.name, self.value.address) or key == self.id

    def was_met(self, now_s: float) -> bool:
        """Whether it has been a peer in this run, or was reached through others for some time."""
        if self.known is None:
            return False
        until_s = now_s if self.is_present else self.known.left_s
        return bool(self.known.address) or until_s - self.known.arrived_s >= RELAYED_S_MIN


class Machines:
    """The members as this node sees them.

    Attributes:
        own_id: empty on a node that is no member. Its driver saves it when it changes.
        recheck_s: when to call `follow` although nothing has changed.
    """

    def __init__(
        self, table: RegistryTable, enrolment: Enrolment | None, candidates: Candidates, liveness: Liveness
    ) -> None:
        self.own_id = enrolment.id if enrolment else ""
        self.recheck_s = inf
        self.crashes = Crashes()
        self._table = table
        self._candidates = candidates
        self._liveness = liveness
        self._roster = liveness.roster
        self._entries: dict[str, RegistryEntry] = {}
        self._values: dict[str, MemberValue] = {}
        self._others: list[Machine] = []
        self._known: dict[str, KnownNode] = {}  # The roster drops a node after a day.
        self._stand_ins: dict[str, KnownNode] = {}  # the nodes that stand for members by name alone
        self._absent: set[str] = set()  # the members with an absence
        self._awaited_s: dict[str, float] = {}  # until when each member's fact may be on its way
        self._leaving: dict[str, MemberValue] = {}  # no longer members, but their nodes still run

    def __len__(self) -> int:
        return len(self._values)

    @property
    def own(self) -> MemberValue | None:
        return self._values.get(self.own_id)

    @property
    def has_others(self) -> bool:
        return bool(self._others)

    @property
    def is_only_watched(self) -> bool:
        """Whether this member is watched, and no other is. This holds even before the first `follow`."""
        values = {id: read_value(entry, MemberValue) for id, entry in self._table.of_kind(MEMBER).items()}
        return [id for id, value in values.items() if value and value.down_after_ms] == [self.own_id]

    @property
    def reaches_no_watched(self) -> bool:
        """Whether this node knows other watched members, and reaches none of them."""
        watched = [machine for machine in self._others if machine.value.down_after_ms]
        return bool(watched) and not any(machine.is_present for machine in watched)

    @property
    def is_roaming(self) -> bool:
        """Whether this node is not watched, knows watched members, and reaches none of them.

        It is then like a laptop in a café, to which every job at home looks late.
        """
        if self.own is not None and self.own.down_after_ms:
            return False
        return self.reaches_no_watched

    @property
    def has_laptops(self) -> bool:
        """Whether a member can be away, because some members are watched and others are not."""
        watched = [value for value in self._values.values() if value.down_after_ms]
        return 0 < len(watched) < len(self._values)

    @property
    def is_laptop(self) -> bool:
        """Whether this member can be away, because it is not watched while others are."""
        return self.own is not None and not self.own.down_after_ms and self.has_laptops

    def addresses(self) -> dict[str, str]:
        """Return the names of the other members by their addresses. Nothing if this node is no member."""
        if not self.own_id:
            return {}
        return {value.address: value.name for id, value in self._values.items() if id != self.own_id}

    @property
    def is_beyond_limit(self) -> bool:
        """Whether this machine would be a member, if the cluster had room."""
        return bool(self.own_id) and self.own is None and len(self._values) >= MEMBERS_MAX

    def others(self) -> Sequence[Machine]:
        return self._others

    def replacement(self, id: str) -> Replacement | None:
        """Return which disks this member has replaced, without those that have returned."""
        found = read_value(self._table.of_kind(REPLACED).get(id), Replacement)
        if found is None:
            return None
        old = tuple(each for each in found.old if each not in self._values)
        return Replacement(found.name, old, found.at) if old else None

    def old_disks(self) -> dict[str, str]:
        """Return the name of each member, by id, whose earlier disk nobody has forgotten."""
        ids = [id for id in self._table.of_kind(REPLACED) if id in self._values]
        return {id: self._values[id].name for id in ids if self.replacement(id)}

    def forget(self, key: str, now: Now) -> list[RegistryEntry]:
        """Return the tombstones for the absent members with this name, address or id, and for old disks."""
        gone = [machine.id for machine in self._others if not machine.is_present and machine.is_called(key)]
        tombstones = [entry for id in gone for entry in self.removal(id, now)]
        for id, name in self.old_disks().items():
            if key in (id, name) and id not in gone:
                tombstones.append(self._table.tombstone(f"{REPLACED}/{id}", now.wall_ms))
        return tombstones

    def removal(self, id: str, now: Now) -> list[RegistryEntry]:
        """Return the tombstones that end a membership.

        A notice stays, so that the machine still says that it is back if it ever returns.
        """
        kinds = [kind for kind in (MEMBER, ABSENCE, REPLACED) if id in self._table.of_kind(kind)]
        return [self._table.tombstone(f"{kind}/{id}", now.wall_ms) for kind in kinds]

    # --- following --------------------------------------------------------------------------------------

    def follow(self, now: Now) -> None:
        """Update the members after a change of the table, the graph or the member list."""
        before = self._values
        self._read_entries(now)
        if not (before or self._values or self._leaving):
            return
        reached = self._liveness.reached()
        self._drop_ended(before, reached)
        self._others = self._find_others(reached, now)
        self.crashes.follow({machine.id: machine.known for machine in self._others}, now.wall_ms)
        nodes = {bytes.fromhex(machine.node) for machine in self._others}
        self._candidates.make_optional(nodes, {machine.value.address for machine in self._others})

    def _read_entries(self, now: Now) -> None:
        """Decode the entries that have changed, and note the signs of life among the changes."""
        absent = set(self._table.of_kind(ABSENCE))
        for id in self._absent - absent:
            self._awaited_s[id] = now.s + FILL_S
        self._absent = absent
        entries = self._table.of_kind(MEMBER)
        if entries == self._entries:
            return
        values: dict[str, MemberValue] = {}
        for id in sorted(id for id in entries if 0 < len(id) <= ID_CHARS_MAX):
            entry = entries[id]
            is_changed = entry is not self._entries.get(id)
            value = read_value(entry, MemberValue) if is_changed else self._values.get(id)
            if value is None:
                continue
            values[id] = value
            is_recent = entry.version > now.wall_ms - FILL_S * 1000 - FUTURE_MS_MAX
            # The first entries come from the disk, and say nothing about now.
            if is_changed and is_recent and self._entries and not self._has_ended(value):
                self._awaited_s[id] = now.s + FILL_S
        self._entries = dict(entries)
        self._values = values
        self._known = {id: known for id, known in self._known.items() if id in values}
        self._stand_ins = {id: known for id, known in self._stand_ins.items() if id in values}

    def _drop_ended(self, before: Mapping[str, MemberValue], reached: Mapping[str, str]) -> None:
        """Stop missing the earlier nodes of members, and the members that were forgotten."""
        if self._roster.departed:
            current = {value.node for value in self._values.values()}
            earlier = {node for value in self._values.values() for node in value.earlier} - current
            for node in [node for node in self._roster.departed if node.hex() in earlier]:
                self._candidates.forget(self._roster.forget(node.hex()))
        self._leaving |= {id: before[id] for id in before.keys() - self._values.keys() - {self.own_id}}
        for id, value in list(self._leaving.items()):
            if id in self._values:
                del self._leaving[id]
            elif value.node not in reached:
                del self._leaving[id]
                self._candidates.forget(self._roster.forget(value.node), value.address)
                self._liveness.members.dismiss(value.node)

    def _find_others(self, reached: Mapping[str, str], now: Now) -> list[Machine]:
        present = self._match(reached)
        departed = self._match({n.hex(): known.profile.name for n, known in self._roster.departed.items()})
        self._awaited_s = {id: s for id, s in self._awaited_s.items() if now.s < s and id not in present}
        self.recheck_s = inf
        machines: list[Machine] = []
        for id, value in self._values.items():
            if id == self.own_id:
                continue
            if id in present:
                machines.append(Machine(id, value, True, present[id], self._see(id, present[id], now)))
                continue
            until_s = self._awaited_until_s(id, value)
            if now.s < until_s:
                self.recheck_s = min(self.recheck_s, until_s)
                self._known.pop(id, None)
                machines.append(Machine(id, value, True, value.node, None))
            else:
                node = departed.get(id, value.node)
                machines.append(Machine(id, value, False, node, self._miss(id, node, reached, now)))
        return machines

    def _match(self, names: Mapping[str, str]) -> dict[str, str]:
        """Return which of these nodes stands for each member. No node stands for two."""
        found = {id: value.node for id, value in self._values.items() if value.node in names}
        if len(found) == len(names):
            return found
        # A node that a member has replaced seems to run while a peer that has slept still has a link to it.
        taken = set(found.values()) | {node for value in self._values.values() for node in value.earlier}
        spare = {name: node for node, name in names.items() if node not in taken}
        for id, value in sorted(self._values.items(), key=lambda item: -item[1].started):
            if id not in found and id != self.own_id and value.name in spare:
                found[id] = spare.pop(value.name)
        return found

    def _see(self, id: str, node: str, now: Now) -> KnownNode:
        """Return what is known of the node that runs for a member."""
        key = bytes.fromhex(node)
        if node == self._values[id].node:
            self._stand_ins.pop(id, None)
            kept = self._known
        else:
            kept = self._stand_ins
        known = self._roster.present.get(key)
        if known is None:
            known = kept.get(id)
            if known is None or known.left_s or known.profile.node_id != key:
                known = KnownNode(Profile(key), now.s)
        kept[id] = known
        return known

    def _miss(self, id: str, node: str, reached: Mapping[str, str], now: Now) -> KnownNode | None:
        """Return what is known of the last node of an absent member."""
        members = self._liveness.members
        key = bytes.fromhex(node)
        stand_in = self._stand_ins.pop(id, None)
        # A stand-in that still runs has turned out to be another member's node.
        if stand_in is not None and stand_in.profile.node_id.hex() not in reached:
            self._known[id] = stand_in
        known = self._roster.departed.get(key) or self._known.get(id)
        if known is None and members.has_stopped(key):
            known = KnownNode(Profile(key), now.s)
        if known is None:
            return None
        known.left_s = known.left_s or now.s
        if members.has_stopped(known.profile.node_id):
            known.stopped = True
        self._known[id] = known
        return known

    def _awaited_until_s(self, id: str, value: MemberValue) -> float:
        """Return until when a member whose node is not reached counts as present."""
        liveness = self._liveness
        if not liveness.hears_facts or id in self._absent:
            return -inf
        if liveness.members.has_stopped(bytes.fromhex(value.node)):
            return -inf
        until_s = self._awaited_s.get(id, -inf)
        known = self._known.get(id)
        was_seen_to_go = self._has_ended(value) or (known is not None and known.left_s > 0)
        if was_seen_to_go or liveness.filled_s == inf:
            return until_s
        return max(until_s, liveness.filled_s)

    def _has_ended(self, value: MemberValue) -> bool:
        return self._liveness.members.has_ended(bytes.fromhex(value.node))
