"""What a member writes about itself: it enrols, takes the place of its earlier disk, and leaves.

- The machine corrects whatever else it finds in its entry. So a forgotten machine that returns is a member
  again, and an old disk undoes nothing for long.
- Two nodes with copies of one data directory overwrite each other's entry, and each lists the node that it
  replaced. A node that finds itself in that list has a running twin. The later one takes a new id.
- A node enrols before it has the registry. If that turns out to be full, the last to enrol withdraw.
- A new disk retires the absent member that had its name and address. A disk that returns retires only a
  member that had replaced it. So a machine that boots once without its data disk stays one member.
"""

from cluster.address import format_address, parse_address
from cluster.membership.peers import Membership
from cluster.membership.roster import OVERLAP_S
from cluster.protocol.engine_io import Now
from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.machines import (
    MEMBER,
    MEMBERS_MAX,
    REPLACED,
    Enrolment,
    Machine,
    Machines,
    MemberValue,
    Replacement,
)
from cluster.registry.table import RegistryTable, read_value

# How many earlier nodes and optional `--join` values an entry keeps.
EARLIER_MAX, JOINS_MAX = 4, 16


class OwnEntry:
    """The owner sets `is_leaving` when the node stops."""

    def __init__(
        self, table: RegistryTable, enrolment: Enrolment | None, machines: Machines, membership: Membership
    ) -> None:
        self.is_leaving = False
        self._table = table
        self._enrolment = enrolment
        self._machines = machines
        self._candidates = membership.candidates
        self._peers = membership.peers
        self._node = membership.node_id.hex()
        self._started_ms: int | None = None
        self._is_new = False  # No node had linked from this disk before this one.
        self._retired: list[str] = []

    def changes(self, own_address: str, now: Now, *, is_informed: bool) -> list[RegistryEntry]:
        """Return what this node must write. `is_informed`: it knows which members run."""
        if self._enrolment is None:
            return []
        machines = self._machines
        held = machines.own
        if self._started_ms is None:
            self._started_ms = now.wall_ms
            self._is_new = held is None or not held.address
        if self.is_leaving and self._enrolment.forget_on_stop:
            return machines.removal(machines.own_id, now)
        if held and self._node in held.earlier and (held.started, held.node) < (self._started_ms, self._node):
            # A twin that started earlier runs with a copy of this data directory.
            machines.own_id = self._node[:16]
            held = None
        value = self._value(self._enrolment, held, own_address, self._started_ms)
        replaced = [m for m in machines.others() if self._replaces(value, own_address, m)]
        if replaced and is_informed:
            entries = self._retire(replaced, value, now)
        elif replaced or self._has_room(held):
            entries = []
        else:
            return machines.removal(machines.own_id, now)
        if self._runs_beside_predecessor():
            entries.append(self._table.tombstone(f"{REPLACED}/{machines.own_id}", now.wall_ms))
        if value != held:
            entries.append(self._table.edit(f"{MEMBER}/{machines.own_id}", value, now.wall_ms))
        return entries

    def _value(
        self, enrolment: Enrolment, held: MemberValue | None, own_address: str, started: int
    ) -> MemberValue:
        """Return what this node's entry should say."""
        earlier: tuple[str, ...] = ()
        if held is not None:
            earlier = tuple(node for node in (*held.earlier, held.node) if node != self._node)
            self._candidates.make_optional((), held.optional_joins)
        return MemberValue(
            name=enrolment.name,
            node=self._node,
            started=started,
            address=own_address or (held.address if held else ""),
            down_after_ms=enrolment.down_after_ms,
            earlier=earlier[-EARLIER_MAX:],
            optional_joins=tuple(sorted(self._candidates.optional))[:JOINS_MAX],
            enrolled=held.enrolled if held and held.address else started,
        )

    def _has_room(self, held: MemberValue | None) -> bool:
        """Whether this machine is within the limit of members. One without `enrolled` always is."""
        others = self._machines.others()
        if len(others) < MEMBERS_MAX:
            return True
        if held is None:
            return False
        rank = (held.enrolled, self._machines.own_id)
        return not held.enrolled or sum((m.value.enrolled, m.id) < rank for m in others) < MEMBERS_MAX

    def _replaces(self, own: MemberValue, own_address: str, other: Machine) -> bool:
        """Whether this disk has taken the place of another member's."""
        if not own_address or other.is_present or other.id in self._retired:
            return False
        if other.value.name != own.name or other.value.address not in self._addresses(own_address):
            return False
        if not self._is_new and self._machines.own_id not in self._retired_by(other.id):
            return False
        if other.value.down_after_ms and not own.down_after_ms:  # The watch would end unnoticed.
            return False
        # Behind one NAT, two machines can have one address. If both have run at once, they are two.
        return other.known is None or other.known.left_s - other.known.arrived_s < OVERLAP_S

    def _runs_beside_predecessor(self) -> bool:
        """Whether the member that this one has replaced runs too. It is then another machine."""
        retired = self._retired_by(self._machines.own_id)
        return any(m.is_present and m.known and (m.id,) == retired for m in self._machines.others())

    def _retired_by(self, id: str) -> tuple[str, ...]:
        """Return the ids of the members that this one has replaced, also of those that have returned."""
        found = read_value(self._table.of_kind(REPLACED).get(id), Replacement)
        return found.old if found else ()

    def _addresses(self, own_address: str) -> set[str]:
        """Return this node's addresses as its peers see them. Those beyond a NAT see another one."""
        _, port = parse_address(own_address)
        return {own_address} | {format_address(peer.hello.seen, port) for peer in self._peers.values()}

    def _retire(self, replaced: list[Machine], own: MemberValue, now: Now) -> list[RegistryEntry]:
        for machine in replaced:
            # Its own predecessors are passed on, because each of those disks can still return.
            if inherited := self._machines.replacement(machine.id):
                self._retired += inherited.old
            self._retired.append(machine.id)
        value = Replacement(own.name, tuple(self._retired[-EARLIER_MAX:]), now.wall_ms)
        entries = [self._table.edit(f"{REPLACED}/{self._machines.own_id}", value, now.wall_ms)]
        return entries + [entry for machine in replaced for entry in self._machines.removal(machine.id, now)]
