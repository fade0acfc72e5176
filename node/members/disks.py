"""Tell the other machines that this one cannot write to its disk. No I/O and no clock.

The entry `disk/ID` spreads from memory, so it needs no disk. It names the node that wrote it, and counts only
while that node runs.
"""

from typing import Final

from msgspec import Struct

from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.machines import Machines
from cluster.registry.table import RegistryTable, read_value

DISK: Final = "disk"


class FailingDisk(Struct, frozen=True):
    node: str


def own_disk_entries(
    table: RegistryTable, member_id: str, node: str, is_failing: bool, wall_ms: int
) -> list[RegistryEntry]:
    """Return what this node must write so that the registry tells the state of its disk."""
    key = f"{DISK}/{member_id}"
    value = FailingDisk(node) if is_failing else None
    if not member_id or read_value(table.get(key), FailingDisk) == value:
        return []
    entry = table.tombstone(key, wall_ms) if value is None else table.edit(key, value, wall_ms)
    return [entry] if value is None or table.fits(key, len(entry.value)) else []


def with_failing_disk(table: RegistryTable, machines: Machines) -> list[str]:
    """Return the names of the other running machines that cannot write to their disks, sorted."""
    entries = table.of_kind(DISK)
    if not entries:
        return []
    return sorted(
        machine.value.name
        for machine in machines.others()
        if machine.is_present
        and read_value(entries.get(machine.id), FailingDisk) == FailingDisk(machine.node)
    )
