"""Look up what some indexes name, a little at a time, so that the rules of `folders` need no store."""

from collections.abc import Callable, Iterable, Iterator
from itertools import chain, count
from typing import NamedTuple

import trio

from node.apps.files.folders import Snapshot, StoredIndex, Versions
from node.apps.time_slices import TimeSlices
from node.apps.values.values import Values
from node.names.shortened import name_for
from validator import Record

# After this many ids, names or versions, other tasks get a turn.
_TURN_LOOKUPS = 500


class Lookups(NamedTuple):
    """The lookups of a node."""

    get: Callable[[str], Record | None]
    tombstone: Callable[[str], Record | None]
    ends_at: Callable[[Record], int]
    values: Values


async def take_snapshot(lookups: Lookups, indexes: Iterable[StoredIndex]) -> Snapshot:
    """Return what the node holds of these indexes. Records that come or go meanwhile may be missed."""
    snapshot = Snapshot()
    steps = count(1)
    slices = TimeSlices()
    for stored in indexes:
        for _ in _fill(snapshot, lookups, stored):
            if next(steps) % _TURN_LOOKUPS == 0:
                await trio.lowlevel.checkpoint()
            await slices.checkpoint()
    return snapshot


def _fill(snapshot: Snapshot, lookups: Lookups, stored: StoredIndex) -> Iterator[None]:
    """Add what one index names. Yield after each lookup."""
    prefix = stored.prefix
    index = stored.index
    announced = (prefix + path for path in index.coming)
    for id in chain((file.id for file in index.files), announced):
        record = lookups.get(id) or lookups.tombstone(id)
        if record is not None and record.is_tombstone:
            snapshot.retracted_ms[id] = record.time_stamp
        elif record is not None:
            snapshot.records[id] = record
        yield
    listed = (snapshot.name(prefix, file) for file in index.files)
    coming = (name_for(prefix + path) for path in index.coming)
    left_out = (prefix + path for path in index.left_out)
    for name in chain(listed, coming, left_out, stored.removed):
        if name not in snapshot.versions:
            yield from _add_versions(snapshot, lookups, name)
        yield


def _add_versions(snapshot: Snapshot, lookups: Lookups, name: str) -> Iterator[None]:
    for version in chain.from_iterable(lookups.values.history_slices(name)):
        if name not in snapshot.versions:
            snapshot.versions[name] = Versions(lookups.values.newest(name), version.time_stamp)
            if lookups.values.has_ended(version):
                snapshot.ended.add(name)
        snapshot.versions[name].add(version, lookups.ends_at(version))
        yield
