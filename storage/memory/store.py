"""The in-memory `Store`. The garbage collector can skip its tables, so pauses stay short at 10^6 records."""

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from heapq import merge
from itertools import groupby
from typing import get_args

from storage.base import IdTaken, Inserted, Kind, StoreFull, StoreLimits, StoreStatistics
from storage.durability import Durability
from storage.index import Index, IndexWindow
from storage.memory.alarm_room import RESTORED, AlarmRoom
from storage.memory.arrivals import ArrivalLog
from storage.memory.by_digest import SHARDS, DigestTable
from storage.memory.by_topic import SeqList, TopicIndex
from storage.sums import TIME_BYTES
from validator import ExtendedRecord, Record
from validator.manifest import FILE_TYPE
from validator.series import NOTIFY_PREFIX, follows_from_plan, has_series, may_be_alarm

# Tombstones may exceed the limits by 1/16. Otherwise a full node would forget retractions. So may
# what follows from an accepted plan, or it would stay silent when an alarm is due, and so may the notes of
# forwarding, or alerts would be repeated. The records in the `AlarmRoom` take nothing from this reserve.
RESERVE_PARTS = 16


class MemoryStore:
    """A volatile `Store`. Raises ValueError if `ttl_ms` is less than 1."""

    def __init__(self, ttl_ms: int, limits: StoreLimits | None = None) -> None:
        if ttl_ms < 1:
            raise ValueError(f"ttl_ms {ttl_ms} is less than 1")
        self._ttl_ms = ttl_ms
        self._limits = limits or StoreLimits()
        self._by_digest = DigestTable()
        self._seq_by_id: list[dict[str, int]] = [{} for _ in range(SHARDS)]
        self._index = Index()
        self._log = ArrivalLog()
        self._by_topic = TopicIndex()
        self._by_kind: dict[Kind, SeqList] = {kind: SeqList() for kind in get_args(Kind)}
        self._dropped = deque[Record]()  # expired and removed, but not yet returned by `expire`
        self._bytes = 0
        self._tombstones = 0
        self._extended = 0
        self._seq = 0
        self.alarm_room = AlarmRoom(self._limits)
        self._part_of: Callable[[Record], str | None] | None = None  # set during `add_with_alarms`
        # While the store is `restoring`: the records that may have been taken beyond its limits.
        self._is_restoring = False
        self._exempt_records = self._exempt_bytes = 0

    @property
    def trouble(self) -> str:
        return ""

    @property
    def durability(self) -> Durability | None:
        return None

    def add(self, record: Record, wall_ms: int, first_stays: bool = False) -> Inserted | IdTaken:
        result = self.add_many((record,), wall_ms, first_stays)[0]
        if isinstance(result, StoreFull):
            raise result
        return result

    def add_many(
        self, records: Sequence[Record], wall_ms: int, first_stays: bool = False
    ) -> list[Inserted | IdTaken | StoreFull]:
        oldest = self._living_from(wall_ms)
        for record in records:
            if record.key < oldest:
                end_ms = record.ends_at(self._ttl_ms)
                raise ValueError(
                    f"cannot insert an expired record: it ended at {end_ms}, and now is {wall_ms} (Unix ms)"
                )
        results: list[Inserted | IdTaken | StoreFull] = []
        # Insert records with new ids together. With 100 records this takes 1.5 µs for each, instead of 2.3 µs
        # (measured).
        run: dict[int, Record] = {}  # by seq
        run_bytes = 0
        records_left, bytes_left = self._capacity_left()
        shards = self._seq_by_id
        for record in records:
            id, size_bytes, loser = record.id, record.size_bytes, None
            ids = shards[(hash(id) >> 24) % SHARDS]  # as `_ids` does, but faster
            if id in ids or len(run) >= records_left or run_bytes + size_bytes > bytes_left:
                self._insert(run, run_bytes)  # `record` may have the same id as one of them
                run, run_bytes = {}, 0
                found: IdTaken | StoreFull | Record | None
                try:
                    found = self._resolve_conflict(record, wall_ms, first_stays)
                except StoreFull as full:
                    found = full.with_traceback(None)  # no reference cycle with `results`
                records_left, bytes_left = self._capacity_left()
                if isinstance(found, IdTaken | StoreFull):
                    results.append(found)
                    continue
                loser = found
            seq = self._seq + len(run) + 1
            ids[id], run[seq] = seq, record
            run_bytes += size_bytes
            results.append(Inserted(seq, loser))
        self._insert(run, run_bytes)
        return results

    def add_with_alarms(
        self,
        records: Sequence[Record],
        wall_ms: int,
        part_of: Callable[[Record], str | None],
        first_stays: bool = False,
    ) -> list[Inserted | IdTaken | StoreFull]:
        """Add records like `add_many`. One that does not fit may use `part_of(record)` of `alarm_room`."""
        self._part_of = part_of
        try:
            return self.add_many(records, wall_ms, first_stays)
        finally:
            self._part_of = None

    @contextmanager
    def restoring(self) -> Generator[None]:
        """Take the records that are added in this block as saved ones, in any order.

        With unchanged limits they all fit. With lower limits, ordinary records fill neither the reserve nor
        the room for alarms.
        """
        self._is_restoring = True
        try:
            yield
        finally:
            self._is_restoring = False

    def get(self, id: str, wall_ms: int) -> Record | None:
        record = self._holder(id)
        return None if record is None or self._is_over(record, wall_ms) else record

    def by_digest(self, digest: bytes, wall_ms: int) -> Record | None:
        record = self._by_digest.get(digest)
        return None if record is None or self._is_over(record, wall_ms) else record

    def has(self, digest: bytes) -> bool:
        return self._by_digest.get(digest) is not None

    def expire(self, wall_ms: int, count_max: int) -> list[Record]:
        expired: list[Record] = []
        while self._dropped and len(expired) < count_max:
            record = self._dropped.popleft()
            # If the clock was set back, a removed record may be in the store again. It has not expired then.
            if not self.has(record.digest):
                expired.append(record)
        return expired + self._drop_over(wall_ms, count_max - len(expired))

    def page(self, after: bytes, wall_ms: int, count_max: int) -> list[Record]:
        keys = self._index.after(max(after, self._living_from(wall_ms)), count_max)
        return self._records(keys)

    def arrivals(
        self, seq: int, wall_ms: int, count_max: int, *, backwards: bool = False
    ) -> list[tuple[int, Record]]:
        return self.candidates(seq, wall_ms, count_max, backwards=backwards)

    def candidates(
        self,
        seq: int,
        wall_ms: int,
        count_max: int,
        *,
        backwards: bool = False,
        prefixes: tuple[str, ...] = (),
        kinds: tuple[Kind, ...] = (),
        floor_ms: int = 0,
    ) -> list[tuple[int, Record]]:
        """Return the records that `Candidates` describes. Prefixes help only if each has a slash."""
        found: list[tuple[int, Record]] = []
        if count_max < 1:
            return found
        # To compare keys takes half as long as to call `_is_over` for each record (measured).
        oldest = self._living_from(wall_ms)
        if seq >= self._seq - 1 and not backwards:  # most readers lack only the newest record
            newest = self._log.get(seq + 1)
            return [(seq + 1, newest)] if newest is not None and newest.key >= oldest else found
        if kinds:
            entries = self._listed([(self._by_kind[kind], 0) for kind in kinds], seq, backwards, floor_ms)
        elif prefixes and all("/" in prefix for prefix in prefixes):
            entries = self._listed(self._by_topic.lists(prefixes), seq, backwards, floor_ms)
        else:
            entries = self._log.before(seq, floor_ms) if backwards else self._log.after(seq, floor_ms)
        for entry in entries:
            if entry[1].key >= oldest:
                found.append(entry)
                if len(found) == count_max:
                    break
        return found

    def window(self, lower: bytes, upper: bytes) -> IndexWindow:
        return self._index.window(lower, upper)

    def statistics(self) -> StoreStatistics:
        first = self._index.first()
        return StoreStatistics(
            records=len(self._index),
            withdrawals=self._tombstones,
            special=self._extended,
            bytes=self._bytes,
            records_max=self._limits.records_max,
            bytes_max=self._limits.bytes_max,
            next_end_ms=None if first is None else int.from_bytes(first[:TIME_BYTES], "big") + self._ttl_ms,
            seq=self._seq,
        )

    def close(self) -> None:
        """Do nothing: there is nothing to close."""

    def _listed(
        self, lists: list[tuple[SeqList, int]], seq: int, backwards: bool, floor_ms: int
    ) -> Iterator[tuple[int, Record]]:
        old_seq = self._log.older_until(floor_ms) if floor_ms else 0
        runs = [
            seqs.before(seq, tag) if backwards else seqs.after(max(seq, old_seq), tag) for seqs, tag in lists
        ]
        # A record may be of two kinds.
        numbers = runs[0] if len(runs) == 1 else (n for n, _ in groupby(merge(*runs, reverse=backwards)))
        for number in numbers:
            if number <= old_seq:
                return
            record = self._log.get(number)
            assert record is not None  # `_remove` keeps the lists exact
            yield number, record

    def _is_over(self, record: Record, wall_ms: int) -> bool:
        return record.ends_at(self._ttl_ms) <= wall_ms

    def _drop_over(self, wall_ms: int, count_max: int) -> list[Record]:
        keys = self._index.after(b"", count_max)
        over = self._records(keys[: bisect_left(keys, self._living_from(wall_ms))])
        for record in over:
            self._remove(record)
        return over

    def _living_from(self, wall_ms: int) -> bytes:
        """Return the lower bound of live keys."""
        return max(wall_ms - self._ttl_ms + 1, 0).to_bytes(TIME_BYTES, "big")

    def _records(self, keys: list[bytes]) -> list[Record]:
        found = map(self._by_digest.get, [key[TIME_BYTES:] for key in keys])
        return [record for record in found if record is not None]  # the index has no key without a record

    def _holder(self, id: str) -> Record | None:
        seq = self._ids(id).get(id)
        return None if seq is None else self._log.get(seq)

    def _resolve_conflict(self, record: Record, wall_ms: int, first_stays: bool) -> IdTaken | Record | None:
        """Free the id and the space for `record`. Return the replaced record, or `IdTaken` if it stays."""
        loser = self._holder(record.id)
        if loser is not None and self._is_over(loser, wall_ms):
            self._remove(loser)
            self._dropped.append(loser)
            loser = None
        if loser is not None and (first_stays or _stays(loser, record)):
            return IdTaken(loser)
        self._ensure_capacity(record, loser, wall_ms)
        if loser is not None:
            self.alarm_room.hand_over(loser, record)
            self._remove(loser)
        return loser

    def _capacity_left(self) -> tuple[int, int]:
        """Return (records, bytes)."""
        return self._limits.records_max - len(self._index), self._limits.bytes_max - self._bytes

    def _ensure_capacity(self, record: Record, loser: Record | None, wall_ms: int) -> None:
        """Evict expired records until `record` fits, or raise `StoreFull`."""
        size_bytes = record.size_bytes
        if size_bytes > self._limits.bytes_max:
            raise StoreFull("bytes", self._limits.bytes_max)
        if self._is_restoring and may_be_alarm(record) and self.alarm_room.fits(RESTORED, size_bytes):
            return
        new_records, new_bytes = 1, size_bytes
        if loser is not None:
            new_records, new_bytes = 0, size_bytes - loser.size_bytes
        while True:
            records_max, bytes_max = self._limits_for(record)
            if new_records > 0 and len(self._index) + new_records > records_max:
                full = StoreFull("records", records_max)
            elif new_bytes > 0 and self._bytes + new_bytes > bytes_max:
                full = StoreFull("bytes", bytes_max)
            else:
                return
            over = self._drop_over(wall_ms, 1)
            if not over:
                if self._part_of is not None and self.alarm_room.take(record, self._part_of(record)):
                    return
                raise full
            self._dropped += over

    def _limits_for(self, record: Record) -> tuple[int, int]:
        """Return how many records and bytes the store may hold with this record."""
        records_max, bytes_max = self._limits.records_max, self._limits.bytes_max
        more_records = records_max // RESERVE_PARTS + self.alarm_room.records
        more_bytes = bytes_max // RESERVE_PARTS + self.alarm_room.bytes
        if _may_use_reserve(record) or (self._is_restoring and may_be_alarm(record)):
            return records_max + more_records, bytes_max + more_bytes
        if self._is_restoring:
            records_max += min(more_records, self._exempt_records)
            bytes_max += min(more_bytes, self._exempt_bytes)
        return records_max, bytes_max

    def _insert(self, run: Mapping[int, Record], run_bytes: int) -> None:
        if not run:
            return
        self._by_digest.add(*run.values())
        keys: list[bytes] = []
        has_topics = False
        for record in run.values():
            keys.append(record.key)
            if "/" in record.id:
                has_topics = True
            if type(record) is ExtendedRecord:
                self._extended += 1
                if record.is_tombstone:
                    self._tombstones += 1
                self._log.has_short_ttls |= record.cut_ms > 0
                for kind in _kinds(record):
                    self._by_kind[kind].append(self._seq + len(keys))
        if has_topics:
            self._by_topic.extend(run)
        self._index.extend(keys)
        self._log.extend(run)
        self._bytes += run_bytes
        self._seq += len(run)
        if self._is_restoring:
            self._count_restored(run.values())

    def _count_restored(self, records: Iterable[Record]) -> None:
        """Count those that may have lain beyond the limits, so that they displace none that is read later."""
        for record in records:
            if type(record) is not ExtendedRecord and record.id[:1] != ".":  # most records
                continue
            if may_be_alarm(record):
                self.alarm_room.take(record, RESTORED)
            elif not _may_use_reserve(record):
                continue
            self._exempt_records += 1
            self._exempt_bytes += record.size_bytes

    def _remove(self, record: Record) -> None:
        self._by_digest.remove(record)
        if self.alarm_room.records:
            self.alarm_room.discard(record)
        seq = self._ids(record.id).pop(record.id)
        self._log.remove(seq)
        if "/" in record.id:
            self._by_topic.remove(record.id, seq)
        self._index.discard(record.key)
        self._bytes -= record.size_bytes
        if isinstance(record, ExtendedRecord):
            self._extended -= 1
            if record.is_tombstone:
                self._tombstones -= 1
            for kind in _kinds(record):
                self._by_kind[kind].remove(seq)

    def _ids(self, id: str) -> dict[str, int]:
        # By the high bits, because each dict itself uses the low bits.
        return self._seq_by_id[(hash(id) >> 24) % SHARDS]


def _may_use_reserve(record: Record) -> bool:
    return record.is_tombstone or follows_from_plan(record) or record.id.startswith(NOTIFY_PREFIX)


def _kinds(record: Record) -> tuple[Kind, ...]:
    """Return the kinds of a record. They may be too many, as the label is not parsed."""
    if not record.raw:
        return ("tombstone",)
    if not record.label:
        return ()
    kinds: tuple[Kind, ...] = ("file",) if FILE_TYPE in record.label else ()
    return (*kinds, "series") if has_series(record) else kinds


def _stays(held: Record, offered: Record) -> bool:
    """Return whether `held` wins the id. The order is total, so nodes converge whatever arrives first.

    Of two tombstones the newer wins, because it expires later.
    """
    if held.is_tombstone != offered.is_tombstone:
        return held.is_tombstone
    ours, theirs = (held.time_stamp, held.digest), (offered.time_stamp, offered.digest)
    return ours >= theirs if held.is_tombstone else ours <= theirs
