"""The warnings about this node's registry."""

from typing import Final

from cluster.registry.quotas import QUOTAS
from cluster.registry.service import Registry
from cluster.registry.table import RegistryTable
from node.schema.notify import WarningView

DAMAGE: Final = WarningView(
    "this node's saved registry was damaged, so checks, pauses or destinations may be missing",
    "start another node of the cluster; or add what is missing, and run: dayfly doctor --dismiss-damage",
)


def registry_warnings(registry: Registry) -> list[WarningView]:
    """Return the warnings about room, and one if the registry cannot be saved."""
    found = room_warnings(registry.table)
    if registry.save_error:
        unsaved = f"the registry cannot be saved, so a restart would undo changes: {registry.save_error}"
        found.append(WarningView(unsaved, "make room on the disk of the data directory, or check that disk"))
    return found


def room_warnings(table: RegistryTable) -> list[WarningView]:
    """Return a warning for each quota that is full, and one if the node ignores entries of its peers."""
    found = [
        WarningView(f"the registry is full: {limit}", QUOTAS[kind].fix)
        for kind, limit in table.limits_met().items()
    ]
    if table.is_ignoring:
        ignores = "the registry is full: this node ignores entries that its peers have"
        found.append(WarningView(ignores, QUOTAS["check"].fix))
    return found
