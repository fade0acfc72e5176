"""Read and decode records for subscribers. Those that a burst wakes together do this work only once."""

import math
from collections.abc import Sequence
from operator import attrgetter

from api.apps.redis.messages import is_replay, payload_of, replay_before_ms
from api.apps.redis.resp import value
from api.feeds.feed import CHUNK_RECORDS, FEED_CHUNK_BYTES
from eventbus import Event
from node.core import Core
from validator import Record

# A sequence number, the record unless it is for no subscriber, and its id up to and including the last slash.
Arrival = tuple[int, Record | None, str]


class Payload:
    """What subscribers get of a record. It is encoded only when it is sent, because that copies a text."""

    def __init__(self, record: Record) -> None:
        self._data = payload_of(record)
        self._encoded = b""
        self.size = len(self._data)

    def encoded(self) -> bytes:
        if not self._encoded:
            self._encoded = value(self._data)
        return self._encoded


class ChunkReader:
    """Keeps the chunk that was read last, until a record of it expires or the store changes."""

    def __init__(self, node: Core) -> None:
        self._node = node
        self._started_empty = node.journal is None or not node.journal.restored
        self._key: tuple[int, tuple[str, ...], int] | None = None
        self._chunk: list[Arrival] = []
        self._payloads: dict[int, Payload] = {}
        self._valid_until_ms = 0.0
        node.bus.listen(self._forget, "feeds")

    def after(self, seq: int, prefixes: tuple[str, ...]) -> list[Arrival]:
        """Return the next records, like `Core.arrivals`."""
        node = self._node
        key = seq, prefixes, node.store_statistics().seq
        if key != self._key or node.wall_ms() >= self._valid_until_ms:
            arrived = node.arrivals(seq, CHUNK_RECORDS, prefix=prefixes, bytes_max=FEED_CHUNK_BYTES)
            before_ms = replay_before_ms(node.started, node.now()) if self._started_empty else 0
            self._key, self._payloads = key, {}
            self._chunk = [
                (n, None, "") if r is None or is_replay(r, before_ms) else (n, r, r.id[: r.id.rfind("/") + 1])
                for n, r in arrived
            ]
            records = [record for _, record in arrived if record is not None]
            # Keys sort by expiry.
            self._valid_until_ms = node.ends_at(min(records, key=attrgetter("key"))) if records else math.inf
        return self._chunk

    def payload(self, seq: int, record: Record) -> Payload:
        """Return the payload of a record of the last chunk."""
        if seq not in self._payloads:
            self._payloads[seq] = Payload(record)
        return self._payloads[seq]

    def _forget(self, events: Sequence[Event]) -> None:
        # The chunk is outdated, and a retracted text must not stay in memory.
        self._key, self._chunk, self._payloads = None, [], {}
