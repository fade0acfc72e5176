"""What a damaged file of the registry has cost, and whether peers have made up for it."""

from typing import Self
from zlib import crc32

from msgspec import Struct

from cluster.registry.table import RegistryTable


def key_crc(key: str) -> int:
    return crc32(key.encode())


class Loss(Struct, frozen=True):
    """The entries that a node has lost.

    Attributes:
        key_crcs: the `key_crc` of each entry that is known to be lost.
        has_unknown: entries may be lost whose keys are not known.
    """

    key_crcs: frozenset[int] = frozenset()
    has_unknown: bool = False

    def join(self, other: Self) -> "Loss":
        return Loss(self.key_crcs | other.key_crcs, self.has_unknown or other.has_unknown)

    def is_made_up(self, table: RegistryTable, *, has_news: bool) -> bool:
        """Return whether a table, into which a peer's has been merged, lacks nothing that is known of.

        A peer may itself be empty or damaged. So each lost key must be back, and not just as a guess. For
        unknown keys, the only evidence is `has_news`: a peer had an entry that this node lacked.
        """
        if self.has_unknown and not has_news:
            return False
        return self.key_crcs <= {key_crc(entry.key) for entry in table if entry.version > 0}
