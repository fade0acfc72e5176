"""The pauses of checks and machines. A name that ends with a slash pauses all names that begin with it."""

from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.table import RegistryTable, read_value
from node.checks.entries import PAUSE, Pause


class Pauses:
    def __init__(self, table: RegistryTable) -> None:
        self._table = table

    def over(self, name: str, wall_ms: int) -> dict[str, Pause]:
        """Return the pauses that hold for this name now, by their own names."""
        if not (entries := self._table.of_kind(PAUSE)):
            return {}
        names = [name[: at + 1] for at, char in enumerate(name) if char == "/"] + [name]
        found = {each: read_value(entries.get(each), Pause) for each in names}
        return {each: pause for each, pause in found.items() if pause and pause.until > wall_ms}

    def until(self, name: str, wall_ms: int) -> int:
        """Return when the name's last pause ends, or 0 if it is not paused."""
        return max((pause.until for pause in self.over(name, wall_ms).values()), default=0)

    def active(self, wall_ms: int) -> dict[str, Pause]:
        return {name: pause for name, pause in self._all().items() if pause.until > wall_ms}

    def to_pause(self, name: str, until_ms: int, wall_ms: int) -> list[RegistryEntry]:
        """Return the entries to write. The last is the pause, and the others delete those that are over."""
        # The least version that deletes a pause loses against a renewal that this node has not heard of.
        over = [
            self._table.tombstone(f"{PAUSE}/{each}", 0)
            for each, pause in self._all().items()
            if pause.until <= wall_ms and each != name
        ]
        held = self.over(name, wall_ms).get(name)
        pause = Pause(held.since if held else wall_ms, until_ms)
        return [*over, self._table.edit(f"{PAUSE}/{name}", pause, wall_ms)]

    def to_resume(self, name: str, wall_ms: int) -> list[RegistryEntry]:
        """Return the tombstones for the pause of this name, and for all pauses under a prefix."""
        names = [each for each in self.active(wall_ms) if covers(name, each)]
        return [self._table.tombstone(f"{PAUSE}/{each}", wall_ms) for each in names]

    def _all(self) -> dict[str, Pause]:
        entries = self._table.of_kind(PAUSE).items()
        return {name: pause for name, entry in entries if (pause := read_value(entry, Pause))}


def covers(paused: str, name: str) -> bool:
    return name.startswith(paused) if paused.endswith("/") else name == paused
