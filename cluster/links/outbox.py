"""The send queues of one link. A write has these parts, each of about one batch at most:

1. Control messages.
2. Tokens, or else entries of the registry. No record is sent while any of them wait.
3. Urgent pushes.
4. Other pushes, and a *response* if they leave room for it. If not, the next write has the response in their
   place (`WriteTurn`). Responses are requested records and pages, in turn (`ResponseTurn`).

So an urgent record waits for one write, and no queue of records starves another.

All queues are bounded, so a slow peer costs little memory. Requested records are queued as digests, and read
from the store only when they are sent.
"""

from collections import deque
from collections.abc import Collection, Sequence
from enum import Enum, auto
from itertools import islice
from typing import Any, NamedTuple

from cluster.protocol.codec import (
    BATCH_BYTES,
    RECORD_OVERHEAD_BYTES,
    compress,
    encode,
    encode_push,
    is_compressed,
    join_pushes,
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

# Compressed, far more records fit into those bytes. The digests of so many take about 8 MB.
PUSH_RECORDS_MAX = 65_536

# Urgent pushes may exceed `PUSH_BYTES_MAX` by so much, so that an outbox full of bulk still takes them.
URGENT_RESERVE_BYTES = 256 * 1024

# Twice what a correct peer has outstanding (cluster/broadcast/pull.py). At 65,536, requests for absent
# records made a client's post take 12 ms (measured).
REQUESTS_MAX = 4_096

# Read per turn. A whole frame, 600 records of 100 bytes, would block a busy machine for 2 ms.
LOOKUP_RECORDS = 64


class WriteTurn(Enum):
    """What the next write takes first, after its urgent pushes."""

    PUSHES = auto()
    RESPONSE = auto()  # The last write had no room for one.


class ResponseTurn(Enum):
    """What the next response has, if both kinds wait."""

    REQUESTED = auto()
    PAGE = auto()  # Requested records have just gone before it.


class _Push(NamedTuple):
    frame: bytes
    digests: Sequence[bytes]


class Outbox:
    def __init__(self, replica: Replica, page_bytes: int = BATCH_BYTES) -> None:
        self._replica = replica
        self._page_bytes = page_bytes
        self._control: deque[bytes] = deque()
        self._control_bytes = 0
        self._entries: dict[str, dict[object, Any]] = {}  # by table and key, so no larger than the tables
        self._pushes: deque[_Push] = deque()
        self._urgent: deque[_Push] = deque()
        self._pushes_bytes = 0  # of both queues
        # The digests in `_pushes`. A session finds those records too, so responses leave them out.
        self._waiting: set[bytes] = set()
        self._requested: dict[bytes, None] = {}  # used as a set that keeps the order
        self._found = _Batch()
        self._gone: list[bytes] = []  # requested, but not held
        self._page: _Page | None = None  # the next one to send
        # The `last` key of each page that was sent, until the peer asks for what follows it.
        self._pages_sent: deque[bytes] = deque()
        self._pages_ahead = 0
        self._has_more_pages = False
        self._response_turn = ResponseTurn.REQUESTED
        self.write_turn = WriteTurn.PUSHES
        self.compresses = False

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

    def push(self, frame: bytes, digests: Sequence[bytes], *, overtakes: bool = False) -> bool:
        """Queue an encoded `Push` of these records. Return False if it does not fit."""
        reserve_bytes = URGENT_RESERVE_BYTES if overtakes else 0
        if self._pushes_bytes + len(frame) > PUSH_BYTES_MAX + reserve_bytes:
            return False
        if overtakes:
            self._urgent.append(_Push(frame, ()))
        elif len(self._waiting) < PUSH_RECORDS_MAX:
            self._pushes.append(_Push(frame, digests))
            self._waiting.update(digests)
        else:
            return False
        self._pushes_bytes += len(frame)
        return True

    def serve(self, digests: Sequence[bytes]) -> None:
        """Queue requested records. Those beyond `REQUESTS_MAX` are ignored."""
        for digest in digests[: REQUESTS_MAX - len(self._requested)]:
            if digest not in self._waiting:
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
        while self._control and bytes_left > 0:
            frame = self._control.popleft()
            self._control_bytes -= len(frame)
            bytes_left -= len(frame)
            parts.append(frame)
        # No record may pass a revocation: the peer would show it to the revoked token.
        if self._entries:
            if bytes_left > 0:
                parts.append(encode(self._next_entries()))
            return b"".join(parts)
        if not (self._pushes_bytes or self._has_requests or self._page):
            self.write_turn = WriteTurn.PUSHES
            return b"".join(parts)
        urgent = self._take_pushes(self._urgent, BATCH_BYTES)
        if bytes_left > 0:
            return b"".join(parts + urgent + self._take_others(bytes_left, has_control=bool(parts)))
        return b"".join(parts + urgent)

    def _take_others(self, bytes_left: int, *, has_control: bool) -> list[bytes]:
        """Take ordinary pushes, a response, or both."""
        # Gathering can be slow, so the writer task first calls `gather` itself, and yields in between.
        if self.write_turn is WriteTurn.RESPONSE:
            self.write_turn = WriteTurn.PUSHES
            while self.gather():
                pass
            if response := self._gathered():
                return response
        pushes = self._take_pushes(self._pushes, bytes_left)
        if self._pushes or bytes_left - sum(map(len, pushes)) <= BATCH_BYTES // 2:
            if self._has_requests or self._page is not None:
                self.write_turn = WriteTurn.RESPONSE
            return pushes
        while self.gather() and not (has_control or pushes):
            pass
        return pushes + self._gathered()

    def _take_pushes(self, queue: deque[_Push], bytes_left: int) -> list[bytes]:
        """Take the first frame, and those that fit behind it. A compressed one is a batch of its own."""
        if not queue:
            return []
        frames = [self._pop(queue)]
        if is_compressed(frames[0]):
            return frames
        bytes_left -= len(frames[0])
        while queue and len(queue[0].frame) <= bytes_left and not is_compressed(queue[0].frame):
            frames.append(self._pop(queue))
            bytes_left -= len(frames[-1])
        if self.compresses:
            return [compress(frame) for frame in join_pushes(frames)]
        return frames

    def _pop(self, queue: deque[_Push]) -> bytes:
        push = queue.popleft()
        self._pushes_bytes -= len(push.frame)
        self._waiting.difference_update(push.digests)
        return push.frame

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
        if page := self._due_page:
            page.gather(self._replica, self._waiting)
        else:
            self._gather_requested()
        return self._gathering

    @property
    def _has_requests(self) -> bool:
        return bool(self._requested or self._found.records or self._gone)

    @property
    def _due_page(self) -> _Page | None:
        """The page, if it is the next response."""
        if self._response_turn is ResponseTurn.PAGE or not self._has_requests:
            return self._page
        return None

    @property
    def _gathering(self) -> bool:
        if page := self._due_page:
            return not page.complete
        return bool(self._requested) and not self._found.full and len(self._gone) < REQUESTS_MAX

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
        if due := self._due_page:
            page = due.message()
            self._page = None
            self._response_turn = ResponseTurn.REQUESTED
            self._pages_sent.append(page.last)
            self._has_more_pages = page.more
            self._plan_page()
            frame = encode(page)
        elif self._gone:
            gone, self._gone = self._gone, []
            return [encode(Gone(b"".join(gone))), *self._gathered()]
        elif self._found.records:
            found, self._found = self._found, _Batch()
            self._response_turn = ResponseTurn.REQUESTED if self._page is None else ResponseTurn.PAGE
            frame = encode_push(found.records)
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

    def gather(self, replica: Replica, skipped: Collection[bytes]) -> None:
        """Read a few more records, and add those whose digests are not `skipped`."""
        read, more = replica.read_page(self._last, LOOKUP_RECORDS)
        records = [record for record in read if record.digest not in skipped] if skipped else read
        self._batch.add(records)
        if self._batch.full:
            self._last = self._batch.records[-1].key
        elif read:
            self._last = read[-1].key
        self._more = self._batch.full or more

    def message(self) -> Page:
        return Page([wire_record(r) for r in self._batch.records], self._last, self._more)
