"""The warnings about this node's registry."""

from typing import Final

from cluster.registry.shares import SHARES
from cluster.registry.table import RegistryTable
from node.schema.notify import WarningView

DAMAGE: Final = WarningView(
    "this node's saved registry was damaged, so checks, pauses or destinations may be missing",
    "start another node of the cluster; or add what is missing, and run: dayfly doctor --dismiss-damage",
)


def room_warnings(table: RegistryTable) -> list[WarningView]:
    """Return a warning for each share that is full, and one if the node ignores entries of its peers."""
    found = [
        WarningView(f"the registry is full: {limit}", SHARES[kind].fix)
        for kind, limit in table.limits_met().items()
    ]
    if table.is_ignoring:
        ignores = "the registry is full: this node ignores entries that its peers have"
        found.append(WarningView(ignores, SHARES["check"].fix))
    return found
