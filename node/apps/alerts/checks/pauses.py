"""The pauses of checks and machines. A name that ends with a slash pauses all names that begin with it."""

from typing import Final

from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.quotas import QUOTAS
from cluster.registry.table import RegistryTable, read_value
from node.apps.alerts.checks.entries import PAUSE, StoredPause
from validator.stored_time import is_from_the_future

# Pauses that are over are deleted only beyond this number. To a clock that is ahead, every pause is over.
ENDED_KEPT_MAX = 100

# The administrator may add this many pauses beyond their quota, so that no token can lock it out.
ADMIN_EXTRA_PAUSES = 100

# A pause that is stamped in the future was written by a clock that was ahead, or the clock is behind now. Its
# end does not count, but it holds for up to this long: a machine that boots behind waits minutes for NTP.
FUTURE_PAUSE_MS_MAX: Final = 600_000

# The name of the pause of all checks and machines. It is not `*`, which can be the name of a check.
EVERYTHING: Final = ""


class Pauses:
    def __init__(self, table: RegistryTable) -> None:
        self._table = table
        # By name, each pause from the future and the time at which this node noticed it.
        self._noticed: dict[str, tuple[StoredPause, int]] = {}
        self._writes_since_scan = 0

    def over(self, name: str, wall_ms: int) -> dict[str, StoredPause]:
        """Return the pauses that hold for this name now, by their own names."""
        entries = self._table.of_kind(PAUSE)
        if not entries:
            return {}
        prefixes = [name[: at + 1] for at, char in enumerate(name) if char == "/"]
        pauses = {each: read_value(entries.get(each), StoredPause) for each in (EVERYTHING, *prefixes, name)}
        return self._holding({each: pause for each, pause in pauses.items() if pause is not None}, wall_ms)

    def until(self, name: str, wall_ms: int) -> int:
        """Return when the name's last pause ends, or 0 if it is not paused."""
        return max((pause.until for pause in self.over(name, wall_ms).values()), default=0)

    def active(self, wall_ms: int) -> dict[str, StoredPause]:
        """Return all pauses that hold now, by name."""
        return self._holding(self._all(), wall_ms)

    def to_pause(self, name: str, until_ms: int, wall_ms: int) -> list[RegistryEntry]:
        """Return the entries to write for a pause: its own, and tombstones for the pauses that are over."""
        held = self.over(name, wall_ms).get(name)
        pause = StoredPause(held.since, until_ms, wall_ms) if held else StoredPause(wall_ms, until_ms)
        entry = self._table.edit(f"{PAUSE}/{name}", pause, wall_ms)
        # A scan decodes all pauses. While there is room, it waits for a write for every ten of them.
        self._writes_since_scan += 1
        if self.has_room(entry) and self._writes_since_scan * 10 < len(self._table.of_kind(PAUSE)):
            return [entry]
        self._writes_since_scan = 0
        ended = [each for each, pause in self._all().items() if pause.until <= wall_ms and each != name]
        if len(ended) <= ENDED_KEPT_MAX:
            return [entry]
        # The least version that deletes a pause loses against a renewal that this node has not heard of.
        return [*(self._table.tombstone(f"{PAUSE}/{each}", 0) for each in ended), entry]

    def has_room(self, entry: RegistryEntry, *, is_admin: bool = False) -> bool:
        """Return whether this pause may be written."""
        if self._table.fits(entry.key, len(entry.value)):
            return True
        return is_admin and len(self._table.of_kind(PAUSE)) < QUOTAS[PAUSE].entries + ADMIN_EXTRA_PAUSES

    def to_resume(self, name: str, wall_ms: int) -> list[RegistryEntry]:
        """Return the tombstones for the pause of this name, and for all pauses under a prefix."""
        names = [each for each, pause in self._all().items() if pause.until > wall_ms and covers(name, each)]
        return [self._table.tombstone(f"{PAUSE}/{each}", wall_ms) for each in names]

    def _all(self) -> dict[str, StoredPause]:
        pauses = {name: read_value(entry, StoredPause) for name, entry in self._table.of_kind(PAUSE).items()}
        return {name: pause for name, pause in pauses.items() if pause is not None}

    def _holding(self, stored: dict[str, StoredPause], wall_ms: int) -> dict[str, StoredPause]:
        pauses = {name: self._read(name, pause, wall_ms) for name, pause in stored.items()}
        return {name: pause for name, pause in pauses.items() if pause.until > wall_ms}

    def _read(self, name: str, stored: StoredPause, wall_ms: int) -> StoredPause:
        """Return the pause with times that count. One from the future begins when it is first read."""
        written_ms = max(stored.since, stored.renewed)
        if not is_from_the_future(written_ms, wall_ms):
            self._noticed.pop(name, None)
            return stored
        noticed, since_ms = self._noticed.get(name, (None, 0))
        if noticed != stored or is_from_the_future(since_ms, wall_ms):
            since_ms = wall_ms
            self._noticed[name] = stored, since_ms
        return StoredPause(since_ms, since_ms + min(stored.until - written_ms, FUTURE_PAUSE_MS_MAX))


def is_prefix(name: str) -> bool:
    return name == EVERYTHING or name.endswith("/")


def covers(paused: str, name: str) -> bool:
    """Return whether a pause of `paused` holds for `name`."""
    if is_prefix(paused):
        return name.startswith(paused)
    return name == paused
