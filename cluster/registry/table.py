"""The registry's table: a map of last-writer-wins registers.

Of two entries with one key, the greater in (version, value) stays. The merge looks neither into a value nor
at a clock, so kinds and fields of later releases pass through. A writer takes its wall clock as the version,
or the held version plus one if that is greater. Facts that different nodes write at once need separate keys.

Tombstones do not expire, so an old data directory revives nothing. Only beyond `TOMBSTONES_MAX` do the oldest
go, and all nodes drop the same ones.
"""

from bisect import bisect_left, insort
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import TypeVar
from zlib import crc32

import msgspec

from cluster.protocol.messages import REGISTRY_FEATURE, Hello
from cluster.protocol.table_messages import (
    VALUE_BYTES_MAX,
    KeyVersion,
    RegistryAnswer,
    RegistryEntry,
    RegistryHash,
    RegistryPoll,
    RegistryWant,
)
from cluster.tables.table import Table

TOMBSTONES_MAX = 16_384
# Beyond these, a node ignores what peers add.
MERGED_MAX, MERGED_BYTES_MAX = 65_536, 32 * 1024 * 1024

# The kind of the lazy entries: the newest report of each check (`node.checks`).
REPORT = "report"

_VERSION_MAX = 2**63 - 1

_Value = TypeVar("_Value", bound=msgspec.Struct)


def read_value(entry: RegistryEntry | None, kind: type[_Value]) -> _Value | None:
    """Return the entry's value; None for no entry, a tombstone, or a value that this release cannot use."""
    if entry is not None and entry.value:
        with suppress(ValueError, RecursionError):
            return msgspec.json.decode(entry.value, type=kind)
    return None


class RegistryTable(Table[RegistryEntry]):
    feature = REGISTRY_FEATURE
    hash_message, want_message, answer_message = RegistryHash, RegistryWant, RegistryAnswer

    def __init__(self, entries: Iterable[RegistryEntry] = ()) -> None:
        self._kinds: dict[str, dict[str, RegistryEntry]] = {}  # without tombstones
        self._tombstones: list[tuple[int, str]] = []  # version and key, sorted
        self._bytes = 0
        super().__init__(entries)

    def of_kind(self, kind: str) -> Mapping[str, RegistryEntry]:
        """Return the entries of a kind by name, without tombstones."""
        return self._kinds.get(kind, {})

    def edit(self, key: str, value: msgspec.Struct, time_ms: int) -> RegistryEntry:
        """Return the entry that sets these fields, and keeps those of later releases. Nothing is merged."""
        fields: dict[str, object] = msgspec.to_builtins(value)
        data = msgspec.json.encode(fields)
        held = self.get(key)
        if held is not None and held.value:
            with suppress(ValueError, RecursionError):
                both = msgspec.json.encode(
                    msgspec.json.decode(held.value, type=dict[str, msgspec.Raw]) | fields
                )
                if len(both) <= VALUE_BYTES_MAX:
                    data = both
        return RegistryEntry(key, self._next_version(key, time_ms), data)

    def tombstone(self, key: str, time_ms: int) -> RegistryEntry:
        """Return the entry that deletes this key. Nothing is merged."""
        return RegistryEntry(key, self._next_version(key, time_ms), b"")

    def _next_version(self, key: str, time_ms: int) -> int:
        held = self.get(key)
        return min(max(time_ms, 0 if held is None else held.version + 1), _VERSION_MAX)

    def merge(self, entry: RegistryEntry, *, bounded: bool) -> bool:
        changed = super().merge(entry, bounded=bounded)
        if len(self._tombstones) > TOMBSTONES_MAX:
            version, key = self._tombstones[0]
            self._remove(RegistryEntry(key, version, b""))
        return changed

    def is_lazy(self, entry: RegistryEntry) -> bool:
        return bool(entry.value) and entry.key.startswith(f"{REPORT}/")

    def bucket_of(self, key: str) -> int:
        return crc32(key.encode())

    def supersedes(self, new: RegistryEntry, held: RegistryEntry) -> bool:
        return (new.version, new.value) > (held.version, held.value)

    def has_room(self, new: RegistryEntry, held: RegistryEntry | None) -> bool:
        growth = _size(new) - (0 if held is None else _size(held))
        if not new.value:
            # A tombstone that would be dropped at once must not count as a change, or it would circle.
            is_full = len(self._tombstones) >= TOMBSTONES_MAX
            return held is not None or not is_full or (new.version, new.key) > self._tombstones[0]
        if held is None and len(self) >= MERGED_MAX:
            return False
        return growth <= 0 or self._bytes + growth <= MERGED_BYTES_MAX

    def to_wire(self, entry: RegistryEntry) -> RegistryEntry:
        return entry

    def from_wire(self, wire: RegistryEntry) -> RegistryEntry:
        return wire

    def hashes_in(self, hello: Hello) -> bytes:
        return hello.registry

    def wanted_by(self, poll: RegistryPoll) -> list[KeyVersion]:
        return poll.wanted

    def holds(self, wanted: KeyVersion) -> bool:
        held = self.get(wanted.key)
        return held is not None and held.version >= wanted.version

    def _insert(self, entry: RegistryEntry) -> None:
        super()._insert(entry)
        self._bytes += _size(entry)
        if entry.value:
            kind, _, name = entry.key.partition("/")
            self._kinds.setdefault(kind, {})[name] = entry
        else:
            insort(self._tombstones, (entry.version, entry.key))

    def _remove(self, entry: RegistryEntry) -> None:
        super()._remove(entry)
        self._bytes -= _size(entry)
        if entry.value:
            kind, _, name = entry.key.partition("/")
            self._kinds[kind].pop(name, None)  # the keys `a` and `a/` have one kind and name
        else:
            del self._tombstones[bisect_left(self._tombstones, (entry.version, entry.key))]


def _size(entry: RegistryEntry) -> int:
    return len(entry.key) + len(entry.value)
