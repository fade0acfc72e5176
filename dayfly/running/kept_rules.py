"""Which notification rules outlast a change of the cluster key.

A removed machine knows every URL, and may have added a rule or changed one. So a kept rule is known by the
digest of its key and value, and each node drops all others for itself.
"""

from collections.abc import Collection
from hashlib import sha256

from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.table import RegistryTable, read_value
from node.apps.alerts.notify.rule import RULE, Rule

# Greater than any JSON, and unreadable. No tombstone can replace a value that has the greatest version.
_VOID = b"\xff"


def _digest(entry: RegistryEntry) -> bytes:
    return sha256(sha256(entry.key.encode()).digest() + entry.value).digest()


def rule_names(table: RegistryTable) -> dict[bytes, str]:
    """Return the names of the rules, by digest."""
    entries = table.of_kind(RULE).values()
    return {_digest(entry): rule.name for entry in entries if (rule := read_value(entry, Rule))}


def split_names(table: RegistryTable, kept: Collection[bytes]) -> tuple[set[str], set[str]]:
    """Return the names of the rules that go, and of those that stay."""
    names = rule_names(table)
    return {names[d] for d in names if d not in kept}, {names[d] for d in names if d in kept}


def removals(table: RegistryTable, kept: Collection[bytes], time_ms: int) -> list[RegistryEntry]:
    """Return the entries that end all other rules, also those that only a later release can read."""
    found = []
    for entry in table.of_kind(RULE).values():
        if _digest(entry) not in kept:
            end = table.tombstone(entry.key, time_ms)
            found.append(end if table.supersedes(end, entry) else RegistryEntry(end.key, end.version, _VOID))
    return found
