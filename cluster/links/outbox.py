"""The send queues of one link, in order of priority: control messages, tokens, entries of the registry,
urgent pushes, other pushes, requested records, pages.

A write has one batch of urgent pushes at most, and then one of the other records, so neither can starve.

All are bounded, so a slow peer costs little memory. Requested records are queued as digests, and read from
the store only when they are sent.
"""

from collections import deque
from collections.abc import Sequence
from itertools import islice
from typing import Any

from cluster.protocol.codec import (
    BATCH_BYTES,
    RECORD_OVERHEAD_BYTES,
    compress,
    encode,
    encode_push,
    wire_record,
)
from cluster.protocol.messages import (
    PAGES_AHEAD_MAX,
    REGISTRY_FEATURE,
    TOKENS_FEATURE,
    Gone,
    Message,
    Page,
    Reconciled,
)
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

# Urgent pushes may exceed that by so much, so that an outbox full of bulk still takes them.
URGENT_RESERVE_BYTES = 256 * 1024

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
        self._urgent: deque[bytes] = deque()
        self._pushes_bytes = 0  # of both queues
        self._requested: dict[bytes, None] = {}  # used as a set that keeps the order
        self._found = _Batch()
        self._gone: list[bytes] = []  # requested, but not held
        self._page: _Page | None = None  # the next one to send
        # The `last` key of each page that was sent, until the peer asks for what follows it.
        self._pages_sent: deque[bytes] = deque()
        self._pages_ahead = 0
        self._has_more_pages = False
        self.compresses = False  # whether to compress requested records and pages

    @property
    def queued_bytes(self) -> int:
        """The bytes that wait, without the requested records."""
        return self._control_bytes + self._pushes_bytes

    def send(self, message: Message) -> bool:
        """Queue a control message. Return False if it does not fit."""
        if isinstance(message, Reconciled):  # The peer has ended its copy.
            self._page = None
            self._pages_sent.clear()
        frame = encode(message)
        if self._control_bytes + len(frame) > CONTROL_BYTES_MAX:
            return False
        self._control.append(frame)
        self._control_bytes += len(frame)
        return True

    def push(self, frame: bytes, *, overtakes: bool = False) -> bool:
        """Queue an encoded `Push`. Return False if it does not fit."""
        reserve_bytes = URGENT_RESERVE_BYTES if overtakes else 0
        if self._pushes_bytes + len(frame) > PUSH_BYTES_MAX + reserve_bytes:
            return False
        queue = self._urgent if overtakes else self._pushes
        queue.append(frame)
        self._pushes_bytes += len(frame)
        return True

    def serve(self, digests: Sequence[bytes]) -> None:
        """Queue requested records. Those beyond `REQUESTS_MAX` are ignored."""
        for digest in digests[: REQUESTS_MAX - len(self._requested)]:
            self._requested[digest] = None

    def serve_page(self, after: bytes, ahead: int = 0) -> None:
        """Answer a `Fetch`: go on with the running copy, or begin a new one."""
        self._pages_ahead = min(ahead, PAGES_AHEAD_MAX)
        if len(self._pages_sent) > 1 and self._pages_sent[0] == after:  # That page is on its way.
            self._pages_sent.popleft()
            self._plan_page()
        else:
            self._pages_sent.clear()
            self._page = _Page(after, self._page_bytes)

    def _plan_page(self) -> None:
        if self._page is None and self._has_more_pages and len(self._pages_sent) <= self._pages_ahead:
            self._page = _Page(self._pages_sent[-1], self._page_bytes)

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
        urgent = self._take_pushes(self._urgent, BATCH_BYTES, at_least_one=True)
        others = self._take_pushes(self._pushes, bytes_left, at_least_one=bool(urgent) or not parts)
        bytes_left -= sum(map(len, others))
        # This can be slow, so the writer task first calls `gather` itself, and yields in between.
        while self.gather() and not (parts or others):
            pass
        parts += urgent + others
        if not self._pushes and bytes_left > BATCH_BYTES // 2:
            parts += self._gathered()
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def _take_pushes(self, queue: deque[bytes], bytes_left: int, *, at_least_one: bool) -> list[bytes]:
        frames: list[bytes] = []
        while queue and (len(queue[0]) <= bytes_left or (at_least_one and not frames)):
            frame = queue.popleft()
            self._pushes_bytes -= len(frame)
            bytes_left -= len(frame)
            frames.append(frame)
        return frames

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
            frame = encode_push(found.records)
        elif self._page is not None:
            page, self._page = self._page.message(), None
            self._pages_sent.append(page.last)
            self._has_more_pages = page.more
            self._plan_page()
            frame = encode(page)
        else:
            return []
        return [compress(frame) if self.compresses else frame]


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

    def message(self) -> Page:
        return Page([wire_record(r) for r in self._batch.records], self._last, self._more)
