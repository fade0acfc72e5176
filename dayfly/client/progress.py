"""Where a watch continues after a failover or a restart, and what it skips. No sockets, no clock.

A cursor is valid only on the node that issued it, until that node restarts. It also carries the time at which
the watch began, and any other node replays from that time. So no record is missed, but some arrive twice, and
`Seen` drops those. A checkpoint, which is opaque here, lets the other node leave out most of that replay.

`StreamPosition` tracks what has arrived. `Progress` tracks what the program has finished, possibly out of
order; its cursors advance only past a finished prefix, and only it is saved.
"""

import base64
import struct
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from itertools import islice, starmap
from random import Random
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.pacing import backoff_s
from node.schema.records import ReceivedRecord, Retraction

# A node's default capacity; about 150 bytes each. Beyond it the oldest are forgotten, and can repeat after a
# failover.
SEEN_MAX = 1_000_000

# Hashes in `WatchState.seen`, and in each block of earlier ones: 340 KB. `dayfly watch` writes the former
# a few times a second.
SAVED_MAX = 16_384

# After a record's expiry. Ten times the allowed clock offset between nodes.
FORGET_AFTER_MS = 600_000

# Purge once for every len / PURGE_SHARE new records, because a dict scans its deleted entries to find the
# first one. Measured for each record: up to 36 µs one by one at 100,000 records, 1.5 µs in batches at
# 300,000. An `OrderedDict` needs 1.8 µs and 50 bytes more.
PURGE_SHARE = 64

# First and longest backoff after all nodes have failed.
RECONNECT_S = (0.1, 5.0)


class WatchState(msgspec.Struct, frozen=True):
    """What a program has to save, so that it can continue to receive new records after a restart.

    Attributes:
        cursors: for the URL of each node, the position up to which the program has processed its records.
        seen: hashes of the latest processed records, so that none of them is returned again.
        old_until_ms: the newest time stamp among the records from before the start of the watch, or 0. It
            takes the place of their hashes if `seen` is full and `earlier` is empty.
        earlier: hashes of the processed records before those in `seen`, in blocks, until they expire.
        checkpoint: lets another node, or a restarted one, leave out what the program has processed.
        since, called_ms: until a node has given a cursor, the argument of `watch`, and the time of that call
            on the program's clock.
        contact_ms: when the watch last read from a node, on that node's clock; 0 if that is unknown.
    """

    cursors: dict[str, str]
    seen: str = ""
    old_until_ms: int = 0
    earlier: tuple[str, ...] = ()
    checkpoint: str = ""
    since: str = ""
    called_ms: int = 0
    contact_ms: int = 0


class StreamEvent(msgspec.Struct):
    """The fields that a watch reads from each line of a node's stream."""

    event: str
    cursor: str
    id: str = ""
    checkpoint: str = ""
    partial: bool = False
    interval_s: float = 0
    trouble: str = ""


decode_event = msgspec.json.Decoder(StreamEvent).decode
decode_record = msgspec.json.Decoder(ReceivedRecord).decode
decode_retraction = msgspec.json.Decoder(Retraction).decode


@dataclass(eq=False, slots=True)
class Delivery:
    """One line of a node's stream.

    Attributes:
        record: None for a duplicate, a record that is not selected, or a line without a record.
        node: the node's URL.
        cursor: the position after this line.
        done: the program has processed it.
        skipped: records from before the start of the watch; only in the first delivery.
        checkpoint: the checkpoint that this line carries, if any.
        contact_ms: the node's time at which the line was read; only in the first delivery of a batch.
        key: the record's hash for `Seen`, once its text was dropped.
    """

    record: ReceivedRecord | None
    node: str
    cursor: str
    done: bool = False
    skipped: Sequence[ReceivedRecord] = ()
    checkpoint: str = ""
    contact_ms: int = 0
    key: int | None = None

    def drop_text(self) -> ReceivedRecord:
        """Keep only what identifies the record, names it, ranks it and places it, and return that."""
        record = self.record
        assert record is not None
        self.key = _key(record)
        attributes = {name: text for name, text in record.attributes.items() if name in ("series", "planned")}
        self.record = replace(record, raw="", signature="", attributes=attributes)
        return self.record


class Seen:
    """A bounded set of received records, for deduplication."""

    def __init__(self, count_max: int = SEEN_MAX) -> None:
        self._count_max = count_max
        self._until_ms: dict[int, int] = {}
        self._awaited: dict[int, int] = {}  # the entries that the latest replay has not reached
        self._newest_ms = 0
        self._purge_in = 1  # number of new records until the next purge

    def __len__(self) -> int:
        return len(self._until_ms) + len(self._awaited)

    def begin_replay(self) -> None:
        """Keep each entry from being evicted until the replay has reached its record.

        A replay begins with the oldest records. If those are forgotten, each would otherwise evict an entry
        that is needed next, and the whole replay would count as new. Meanwhile the set can double in size.
        """
        entries = self._until_ms
        for key, until_ms in self._awaited.items():
            if until_ms + FORGET_AFTER_MS >= self._newest_ms:
                entries[key] = until_ms
        for key in list(islice(entries, max(len(entries) - self._count_max, 0))):
            del entries[key]
        self._awaited = entries
        self._until_ms = {}

    def add(self, record: ReceivedRecord, key: int | None = None) -> bool:
        """Return whether the record is new. One without its text needs `Delivery.key`."""
        key = _key(record) if key is None else key
        if key in self._awaited:
            self._until_ms[key] = self._awaited.pop(key)
        until_ms = self._until_ms.get(key)
        if until_ms is not None and record.time_stamp < until_ms:
            # The record was posted to two nodes at once and has two expiry times. We do not know which one
            # the cluster keeps, so we use the earlier one.
            self._until_ms[key] = min(until_ms, record.expires_at)
            return False
        self._until_ms.pop(key, None)  # posted again after it expired: move it to the end of the dict
        self._until_ms[key] = record.expires_at
        self._newest_ms = max(self._newest_ms, record.time_stamp)
        self._purge()
        return True

    def save(self) -> str:
        """Encode the latest SAVED_MAX entries for `restore`."""
        latest = islice(self._until_ms.items(), max(len(self._until_ms) - SAVED_MAX, 0), None)
        return base64.b64encode(b"".join(starmap(_SAVED.pack, latest))).decode()

    def restore(self, saved: str) -> None:
        """Raises ValueError if `saved` is damaged."""
        self._until_ms.update(_entries(saved))

    def _purge(self) -> None:
        self._purge_in -= 1
        if self._purge_in > 0:
            return
        too_many = len(self._until_ms) - self._count_max
        gone: list[int] = []
        for key, until_ms in self._until_ms.items():
            if len(gone) >= too_many and until_ms + FORGET_AFTER_MS >= self._newest_ms:
                break
            gone.append(key)
        for key in gone:
            del self._until_ms[key]
        self._purge_in = max(len(self._until_ms) // PURGE_SHARE, 1)


_SAVED = struct.Struct(">Qq")


def _entries(saved: str) -> list[tuple[int, int]]:
    """Return the pairs of hash and expiry time. Raises ValueError if `saved` is damaged."""
    try:
        return list(_SAVED.iter_unpack(base64.b64decode(saved, validate=True)))
    except struct.error as error:
        raise ValueError(str(error)) from None


def _end_ms(saved: str) -> int:
    return max((until_ms for _, until_ms in _entries(saved)), default=0)


def _key(record: ReceivedRecord) -> int:
    text = f"{record.id}\0{record.raw}".encode()  # an id never contains the separator \0
    # 64 bits: among a million records, the chance that any two have the same hash is 3 in 10^8.
    return int.from_bytes(blake2b(text, digest_size=8).digest())


class NodeChoice:
    """Chooses the node to stream from. In each round of failures, every node is tried once.

    Attributes:
        node: index of the current node.
    """

    def __init__(self, nodes: Sequence[str], rng: Random) -> None:
        self.node = 0
        self._nodes = list(nodes)
        self._rng = rng
        self._tried = set[int]()
        self._failures = 0
        self._lines = 0
        self._answered = False

    @property
    def given_up(self) -> bool:
        """A round has just ended in which all nodes failed, and none has ever answered."""
        return not self._answered and self._failures > 0 and not self._tried

    @property
    def has_untried(self) -> bool:
        """Whether this round has another node after the current one."""
        return len(self._tried) + 1 < len(self._nodes)

    def set_nodes(self, nodes: Sequence[str]) -> None:
        """Begin a round with these URLs. A name stands once for each of its addresses."""
        self.node = 0
        self._nodes = list(nodes)
        self._tried.clear()

    def prefer(self, order: Iterable[int]) -> None:
        """Move to the first node in `order` that has not failed in this round."""
        self.node = next(node for node in order if node not in self._tried)

    def connected(self) -> None:
        self._lines = 0
        self._answered = True

    def count_line(self) -> None:
        self._lines += 1
        if self._lines == 2:  # The first line proves nothing: a node that is about to stop sends it, too.
            self._failures = 0
            self._tried.clear()

    def failed(self) -> float:
        """Move to the next node, and return the backoff in seconds."""
        self._tried.add(self.node)
        if len(self._tried) == len(self._nodes):
            self._tried.clear()
        self.prefer(range(len(self._nodes)))
        self._failures += 1
        rounds = self._failures // len(self._nodes)
        # No pause until every node has failed once.
        if not rounds:
            return 0.0
        return backoff_s(rounds, *RECONNECT_S) * self._rng.uniform(0.5, 1.0)


class StreamPosition(NodeChoice):
    """Also chooses the cursor, and drops repeats. Raises ValueError if `resume` is damaged.

    With `is_wanted`, it drops the other records too. They advance the cursor, but are not remembered.

    With `retractions`, it passes those on, and drops no repeat of them: a node that lacks a retraction may
    have sent its record in between.
    """

    def __init__(
        self,
        nodes: Sequence[str],
        since: str,
        resume: WatchState | None,
        rng: Random,
        is_wanted: Callable[[ReceivedRecord], bool] | None = None,
        *,
        retractions: bool = False,
    ) -> None:
        super().__init__(nodes, rng)
        self.retractions = retractions
        self._is_wanted = is_wanted
        self._since = since
        self._cursors: dict[str, str] = {}
        self.checkpoint = "" if resume is None else resume.checkpoint
        self._seen = Seen()
        self._old_until_ms = 0
        if resume is not None:
            for saved in (*resume.earlier, resume.seen):
                self._seen.restore(saved)
            # Hashes are exact, and a time is not: a new record from a slow clock may be stamped before it.
            if len(self._seen) >= SAVED_MAX and not resume.earlier:
                self._old_until_ms = resume.old_until_ms
            # In the order of `nodes`: the cursor of the first node is also used for nodes without a cursor.
            self._cursors = {node: resume.cursors[node] for node in nodes if node in resume.cursors}
            self._since = next(iter([*self._cursors.values(), *resume.cursors.values()]), since)

    @property
    def since(self) -> str:
        # If this is `now`, the caller first has to call `begin`.
        return self._cursors.get(self._nodes[self.node], self._since)

    def begin(self, cursor: str, held: Sequence[ReceivedRecord]) -> Delivery:
        """Resolve `now` to `cursor`. The records in `held` existed before, and never count as new."""
        for record in held:
            self._seen.add(record)
        delivery = self._arrive(None, cursor)
        delivery.skipped = held
        return delivery

    def receive(self, line: bytes) -> Delivery:
        """Raises ValueError if the line is invalid."""
        event = decode_event(line)
        self.count_line()
        if event.event == "reset" and not event.partial:
            self._seen.begin_replay()
        is_retraction = self.retractions and event.event == "retracted"
        if event.event != "record" and not is_retraction:
            return self._arrive(None, event.cursor, event.checkpoint)
        record = decode_retraction(line) if is_retraction else decode_record(line)
        if self._is_wanted is not None and not self._is_wanted(record):
            return self._arrive(None, record.cursor)
        is_new = is_retraction or (record.time_stamp > self._old_until_ms and self._seen.add(record))
        return self._arrive(record if is_new else None, record.cursor)

    def _arrive(self, record: ReceivedRecord | None, cursor: str, checkpoint: str = "") -> Delivery:
        delivery = Delivery(record, self._nodes[self.node], cursor, checkpoint=checkpoint)
        _advance(self._cursors, delivery)
        self._since = cursor
        self.checkpoint = checkpoint or self.checkpoint
        return delivery


def _advance(cursors: dict[str, str], delivery: Delivery) -> None:
    if delivery.checkpoint:
        # A node that gets its own, older cursor ignores the checkpoint, and sends all that came since.
        cursors.clear()
    cursors[delivery.node] = delivery.cursor


class _Place(NamedTuple):
    """A position in the stream. `cursors` is never changed."""

    cursors: dict[str, str]
    checkpoint: str
    contact_ms: int


class Progress:
    """The records that a program has processed, for `WatchState`.

    After every `SAVED_MAX` records, the latest hashes are copied to a block that never changes. So each hash
    is in a block before `_seen` forgets it, and `state` encodes no more than `SAVED_MAX` of them.
    """

    def __init__(self, resume: WatchState | None) -> None:
        self._seen = Seen(SAVED_MAX)
        # Each unfinished delivery has the position before it, so the finished ones behind it take no memory.
        self._open = OrderedDict[Delivery, _Place]()
        self._end = _Place({}, "", 0)  # after the last delivery that has begun
        self._old_until_ms = 0 if resume is None else resume.old_until_ms
        self._blocks: list[tuple[int, str]] = []  # each with the time at which its last record expires
        self._start = resume if resume is not None and not resume.cursors else None
        self._loose = 0  # hashes that are in no block yet
        if resume is not None:
            self._end = _Place(resume.cursors, resume.checkpoint, resume.contact_ms)
            self._seen.restore(resume.seen)
            self._blocks = [(_end_ms(block), block) for block in resume.earlier]
            self._loose = len(set(_entries(resume.seen)).difference(*map(_entries, resume.earlier[-1:])))

    def begin(self, delivery: Delivery) -> None:
        """Call before processing, in the order of arrival."""
        end = self._open.setdefault(delivery, self._end)
        cursors = dict(end.cursors)
        _advance(cursors, delivery)
        self._end = _Place(
            cursors, delivery.checkpoint or end.checkpoint, delivery.contact_ms or end.contact_ms
        )
        for record in delivery.skipped:
            self._add(record)
            self._old_until_ms = max(self._old_until_ms, record.time_stamp)
        if delivery.record is None:
            self.done(delivery)

    def done(self, delivery: Delivery) -> None:
        """Call after processing. Until then, a restart delivers the record again."""
        delivery.done = True
        if delivery.record is not None and not isinstance(delivery.record, Retraction):
            self._add(delivery.record, delivery.key)
        self._open.pop(delivery, None)

    def state(self) -> WatchState:
        earlier = tuple(block for _, block in self._blocks)
        return replace(
            self.position(), seen=self._seen.save(), old_until_ms=self._old_until_ms, earlier=earlier
        )

    def position(self) -> WatchState:
        """Return the state without what only prevents repeats."""
        cursors, checkpoint, contact_ms = next(iter(self._open.values()), self._end)
        state = WatchState(dict(cursors), checkpoint=checkpoint, contact_ms=contact_ms)
        if self._start is not None and not state.cursors:
            return replace(state, since=self._start.since, called_ms=self._start.called_ms)
        return state

    def _add(self, record: ReceivedRecord, key: int | None = None) -> None:
        if self._loose >= SAVED_MAX:
            block = self._seen.save()
            blocks = [*self._blocks, (_end_ms(block), block)]
            living = [each for each in blocks if each[0] + FORGET_AFTER_MS >= record.time_stamp]
            self._blocks, self._loose = living[-(SEEN_MAX // SAVED_MAX + 1) :], 0
        self._loose += self._seen.add(record, key)
