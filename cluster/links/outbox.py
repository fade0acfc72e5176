"""The send queues of one link, in order of priority: control messages, tokens, entries of the registry,
pushes, requested records.

All are bounded, so a slow peer costs little memory. Requested records are queued as digests, and read from
the store only when they are sent.
"""

from collections import deque
from collections.abc import Sequence
from itertools import islice
from typing import Any

from cluster.protocol.codec import BATCH_BYTES, RECORD_OVERHEAD_BYTES, encode, encode_push, wire_record
from cluster.protocol.messages import REGISTRY_FEATURE, TOKENS_FEATURE, Gone, Message, Page
from cluster.protocol.replica import Replica
from cluster.protocol.table_messages import (
    REGISTRY_ENTRIES_MAX,
    TOKEN_ENTRIES_MAX,
    RegistryEntries,
    TokenEntries,
)
from validator import Record

# About 32 of the largest IHAVEs. Beyond it, the peer has stopped reading.
CONTROL_BYTES_MAX = 2 * 1024 * 1024

# About 20,000 records of 200 bytes: half a second's work for the fastest node.
PUSH_BYTES_MAX = 4 * 1024 * 1024

# Twice what a correct peer has outstanding (cluster/broadcast/pull.py). At 65,536, requests for absent
# records made a client's post take 12 ms (measured).
REQUESTS_MAX = 4_096

# Read per turn. A whole frame, 600 records of 100 bytes, would block a busy machine for 2 ms.
LOOKUP_RECORDS = 64


class Outbox:
    def __init__(self, replica: Replica, page_bytes: int = BATCH_BYTES) -> None:
        self._replica = replica
        self._page_bytes = page_bytes
        self._control: deque[bytes] = deque()
        self._control_bytes = 0
        self._entries: dict[str, dict[object, Any]] = {}  # by table and key, so no larger than the tables
        self._pushes: deque[bytes] = deque()
        self._pushes_bytes = 0
        self._requested: dict[bytes, None] = {}  # used as a set that keeps the order
        self._found = _Batch()
        self._gone: list[bytes] = []  # requested, but not held
        self._page: _Page | None = None

    @property
    def queued_bytes(self) -> int:
        """The bytes that wait, without the requested records."""
        return self._control_bytes + self._pushes_bytes

    def send(self, message: Message) -> bool:
        """Queue a control message. Return False if it does not fit."""
        frame = encode(message)
        if self._control_bytes + len(frame) > CONTROL_BYTES_MAX:
            return False
        self._control.append(frame)
        self._control_bytes += len(frame)
        return True

    def push(self, frame: bytes) -> bool:
        """Queue an encoded `Push`. Return False if it does not fit."""
        if self._pushes_bytes + len(frame) > PUSH_BYTES_MAX:
            return False
        self._pushes.append(frame)
        self._pushes_bytes += len(frame)
        return True

    def serve(self, digests: Sequence[bytes]) -> None:
        """Queue requested records. Those beyond `REQUESTS_MAX` are ignored."""
        for digest in digests[: REQUESTS_MAX - len(self._requested)]:
            self._requested[digest] = None

    def serve_page(self, after: bytes) -> None:
        self._page = _Page(after, self._page_bytes)

    def serve_entries(self, table: str, entries: Sequence[Any]) -> None:
        self._entries.setdefault(table, {}).update((entry.key, entry) for entry in entries)

    def next_write(self) -> bytes:
        """Dequeue the bytes for one write."""
        parts: list[bytes] = []
        bytes_left = BATCH_BYTES
        while self._control:
            frame = self._control.popleft()
            self._control_bytes -= len(frame)
            bytes_left -= len(frame)
            parts.append(frame)
            if bytes_left <= 0:
                return b"".join(parts)
        # No record may pass a revocation: the peer would show it to the revoked token.
        if self._entries:
            return b"".join([*parts, encode(self._next_entries())])
        while self._pushes and (len(self._pushes[0]) <= bytes_left or not parts):
            frame = self._pushes.popleft()
            self._pushes_bytes -= len(frame)
            bytes_left -= len(frame)
            parts.append(frame)
        # This can be slow, so the writer task first calls `gather` itself, and yields in between.
        while self.gather() and not parts:
            pass
        if not self._pushes and bytes_left > BATCH_BYTES // 2:
            parts += self._gathered()
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def _next_entries(self) -> Message:
        if TOKENS_FEATURE in self._entries:
            return TokenEntries(*self._take_entries(TOKENS_FEATURE, TOKEN_ENTRIES_MAX))
        return RegistryEntries(*self._take_entries(REGISTRY_FEATURE, REGISTRY_ENTRIES_MAX))

    def _take_entries(self, table: str, count_max: int) -> tuple[list[Any], bool]:
        """Return the entries for one frame, and whether more are left."""
        queued = self._entries[table]
        entries = [queued.popitem()[1] for _ in range(min(len(queued), count_max))]
        if not queued:
            del self._entries[table]
        return entries, bool(queued)

    def gather(self) -> bool:
        """Read a few more records for the next response. Return whether more are needed."""
        if not self._gathering:
            return False
        if self._requested:
            self._gather_requested()
        elif self._page is not None:
            self._page.gather(self._replica)
        return self._gathering

    @property
    def _gathering(self) -> bool:
        if self._requested:
            return not self._found.full and len(self._gone) < REQUESTS_MAX
        return not (self._found.records or self._gone) and self._page is not None and not self._page.complete

    def _gather_requested(self) -> None:
        digests = list(islice(self._requested, LOOKUP_RECORDS))
        records = self._replica.read_requested(digests)
        if not records:
            # The peer gets no answer for an unreadable record, and asks another node. After a `Gone`, it
            # would believe that it has caught up.
            del self._requested[digests[0]]
        found = list(filter(None, records))
        left = {record.digest for record in found[self._found.add(found) :]}
        for digest, record in zip(digests, records, strict=False):
            if digest not in left:
                del self._requested[digest]
            if record is None:
                self._gone.append(digest)

    def _gathered(self) -> list[bytes]:
        """Take the frames of the next response, if it is complete."""
        if self._gathering:
            return []
        if self._gone:
            gone, self._gone = self._gone, []
            return [encode(Gone(b"".join(gone))), *self._gathered()]
        if self._found.records:
            found, self._found = self._found, _Batch()
            return [encode_push(found.records)]
        if self._page is not None:
            page, self._page = self._page, None
            return [page.encoded()]
        return []


class _Batch:
    def __init__(self, bytes_max: int = BATCH_BYTES) -> None:
        self.records: list[Record] = []
        self.full = False
        self._bytes_left = bytes_max

    def add(self, records: Sequence[Record]) -> int:
        """Add as many as fit, but at least one to an empty batch. Return how many."""
        for count, record in enumerate(records):
            self._bytes_left -= record.size_bytes + RECORD_OVERHEAD_BYTES
            if self._bytes_left < 0 and self.records:
                self.full = True
                return count
            self.records.append(record)
        return len(records)


class _Page:
    def __init__(self, after: bytes, bytes_max: int) -> None:
        self._last = after
        self._more = True
        self._batch = _Batch(bytes_max)

    @property
    def complete(self) -> bool:
        return self._batch.full or not self._more

    def gather(self, replica: Replica) -> None:
        records, more = replica.read_page(self._last, LOOKUP_RECORDS)
        added = self._batch.add(records)
        if added:
            self._last = records[added - 1].key
        self._more = self._batch.full or more

    def encoded(self) -> bytes:
        return encode(Page([wire_record(r) for r in self._batch.records], self._last, self._more))
