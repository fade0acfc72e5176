"""The records of one series in order of rank, as 34 bytes each. The store has their texts."""

import struct
from collections.abc import Iterator
from operator import attrgetter
from typing import Final

from node.apps.packed_set import PackedSet
from node.apps.values.number import number_in
from validator import Record
from validator.manifest import FILE_TYPE
from validator.series import Rank, is_notice, is_planned, rank_of

# The flags of an entry. With them, a search for such a record reads no other.
NOTICE: Final = 1
PLANNED: Final = 2
FILE: Final = 4

# The time of the rank, the beginning of the digest, the sequence number and the flags.
Entry = tuple[int, bytes, int, int]
_ENTRY: Final = struct.Struct(">Q8sQB9x")
# The same, followed by the value's number and the index of its unit, so that a plot needs no rows.
NumberEntry = tuple[int, bytes, int, int, float, int]
_NUMBER_ENTRY: Final = struct.Struct(">Q8sQBdB")
_RANK: Final = struct.Struct(">Q8s")

# The index of a unit has one byte.
UNITS_MAX: Final = 256


class History:
    """The entries of one series, and the records that may be its current value.

    Attributes:
        last: the record with the highest rank. After that one was removed, it is None until `keep`.
        last_ordinary: the highest one that is no notice, or None if that is not known.
        tied: of the latest values that shared a time stamp, the one that expires last, or None.
        units: those that the entries have had. The first is None, for a text that is no number. Once there
            are `UNITS_MAX`, a number with a further unit counts as such a text.
    """

    __slots__ = ("_entries", "last", "last_ordinary", "tied", "units")

    def __init__(self) -> None:
        self._entries = PackedSet(_ENTRY.size)
        self.last: Record | None = None
        self.last_ordinary: Record | None = None
        self.tied: Record | None = None
        self.units: tuple[str | None, ...] = (None,)

    def __len__(self) -> int:
        return len(self._entries)

    @property
    def had_number(self) -> bool:
        return len(self.units) > 1

    def add(self, seq: int, record: Record) -> None:
        time_ms, digest = rank_of(record)
        flags = _flags_of(record)
        number, unit = number_in(record.raw) or (0.0, None)
        if unit not in self.units and len(self.units) < UNITS_MAX:
            self.units += (unit,)
        unit_index = self.units.index(unit) if unit in self.units else 0
        entry = _NUMBER_ENTRY.pack(time_ms, digest, seq, flags, number, unit_index)
        rank = entry[: _RANK.size]
        if rank > self._entries.last():
            self.last = record
        else:
            self._entries.discard(rank)  # A record that was lost comes back with a new sequence number.
        self._entries.add(entry)
        if not flags & NOTICE:
            known = self.last_ordinary
            if known is not None and known.time_stamp == record.time_stamp:
                self.tied = max(known, record, self.tied or known, key=attrgetter("time_stamp", "key"))
            if record is self.last or (known is not None and rank_of(known) < (time_ms, digest)):
                self.last_ordinary = record

    def discard(self, rank: Rank) -> None:
        if self.last is not None and self.last.digest.startswith(rank[1]):
            self.last = None
        if self.last_ordinary is not None and self.last_ordinary.digest.startswith(rank[1]):
            self.last_ordinary = None
        if self.tied is not None and self.tied.digest.startswith(rank[1]):
            self.tied = None
        self._entries.discard(_RANK.pack(*rank))

    def keep(self, record: Record) -> None:
        """Make a record that was read from the store `last`, if it has the highest rank."""
        if self._entries.last().startswith(_RANK.pack(*rank_of(record))):
            self.last = record

    def entries(self, before: Rank | None = None) -> Iterator[Entry]:
        """Yield the entries that rank below `before`, highest first."""
        below = None if before is None else _RANK.pack(*before)
        return map(_ENTRY.unpack, self._entries.descending(below))

    def number_entries(self, before: Rank | None) -> Iterator[NumberEntry]:
        """Yield the entries like `entries`, with their numbers."""
        below = None if before is None else _RANK.pack(*before)
        return map(_NUMBER_ENTRY.unpack, self._entries.descending(below))


def outlasting(one: Record, other: Record | None) -> Record | None:
    """Return the older of two records of a name if it expires later. Without a floor, it would return.

    Equal time stamps get no floor, because it would end both. So it is enough to compare each new record with
    the newest value and with `History.tied`.
    """
    if other is None or one.cut_ms == other.cut_ms or is_notice(one) or is_notice(other):
        return None
    older, newer = sorted((one, other), key=rank_of)
    return older if older.key > newer.key and older.time_stamp < newer.time_stamp else None


def _flags_of(record: Record) -> int:
    flags = FILE if FILE_TYPE in record.label else 0
    if is_notice(record):
        flags |= NOTICE
    if is_planned(record):
        flags |= PLANNED
    return flags
