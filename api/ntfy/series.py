"""Know the newest message of each series, so that no phone is told to remove a notification that is live.

The app drops a message whose id it knows, but obeys every delete and clear, however old.
"""

from collections.abc import Sequence
from typing import Final

import trio

from api.ntfy.resume import SCAN_RECORDS
from eventbus import Event, RecordStored
from node.node import Node
from validator import Record
from validator.series import rank_of
from validator.series_note import SeriesNote

# Below this size, expired entries stay in the index.
PURGE_ENTRIES_MIN: Final = 1_000


class Series:
    """An index of the series in a node's topics. It costs nothing until `load` is called."""

    def __init__(self, node: Node) -> None:
        self._node = node
        # By topic and series: the newest time stamp, and when the last of its messages expires.
        self._newest: dict[tuple[str, str], tuple[int, int]] = {}
        self._purge_at = PURGE_ENTRIES_MIN
        self._read = 0
        self._is_loaded = False

    async def load(self) -> None:
        """Index the stored records, and from then on each new one. Later calls return at once."""
        while not self._is_loaded:
            arrived = self._node.arrivals(self._read, SCAN_RECORDS, kinds=("series",))
            if not arrived:
                self._is_loaded = True
                self._node.bus.listen(self._on_events)
                return
            for _, record in arrived:
                if record is not None and record.label:
                    self._add(record)
            self._read = arrived[-1][0]
            await trio.lowlevel.checkpoint()

    def has_later(self, topic: str, series: str, time_stamp: int) -> bool:
        """Return whether the series has a message that was posted after `time_stamp`."""
        newest_ms, ends_ms = self._newest.get((topic, series), (0, 0))
        if newest_ms > time_stamp and ends_ms > self._node.wall_ms():
            return True
        named = self._node.get(f"{topic}/{series}")  # without the attribute, the id names the series
        return (
            named is not None
            and named.time_stamp > time_stamp
            and not {"series", "ends"} & named.attributes.keys()
        )

    def of_retracted(self, id: str) -> SeriesNote | None:
        """Return the series of the text retracted under this id, if it had one."""
        return self._node.retracted_series(id)

    def _on_events(self, events: Sequence[Event]) -> None:
        for event in events:
            if type(event) is RecordStored and event.record.label:
                self._add(event.record)

    def _add(self, record: Record) -> None:
        attributes = record.attributes
        if "series" not in attributes or attributes.get("ends") in ("clear", "delete"):
            return
        key = record.id.rpartition("/")[0], attributes["series"]
        newest_ms, ends_ms = self._newest.get(key, (0, 0))
        self._newest[key] = max(newest_ms, rank_of(record)[0]), max(ends_ms, self._node.ends_at(record))
        if len(self._newest) >= self._purge_at:
            now_ms = self._node.wall_ms()
            self._newest = {key: times for key, times in self._newest.items() if times[1] > now_ms}
            self._purge_at = max(2 * len(self._newest), PURGE_ENTRIES_MIN)
