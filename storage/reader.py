"""Read any `Store` in slices, so that a slow disk delays the reader and not the event loop.

A slice ends when `bytes_max` bytes have come from the disk, or after a few milliseconds of reading it. So a
short result does not mean the end, as it does for the methods of `Store`. Only an empty result does.

A scan that lets other tasks run between its slices must not wait for that empty result, which never comes
beside steady posts. It notes the newest record when it begins, by sequence number or by `last_key`, and ends
with the slice that reaches that record. So it finishes even if posts arrive faster than it reads.
"""

from collections.abc import Collection, Iterator, Sequence

from storage.base import READ_BYTES, Kind, Store, candidates_of
from storage.journal.sieve import Sieve, sift
from storage.journal.store import JournalStore
from storage.memory.store import SEARCHED_RECORDS_MAX, MemoryStore
from storage.memory.tables import Tables
from storage.memory.young import YoungSum
from validator import Record

# A store outside this package cannot search by time stamp, and each read may go to its disk.
SEARCH_PAGE_RECORDS = 256


class StoreReader:
    """Reads of records may raise `StoreUnreadable`. With `bytes_max=None`, a read is not sliced."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._journal = store if isinstance(store, JournalStore) else None
        self._candidates = candidates_of(store)

    @property
    def trouble(self) -> str:
        """Why some records cannot be read, or ""."""
        return self._journal.read_error if self._journal else ""

    @property
    def evicted_seq(self) -> int:
        """The sequence number up to which records have left memory, or 0."""
        return self._journal.tables.evicted_seq if self._journal else 0

    def sift(self, sieve: Sieve) -> Iterator[list[bytes]]:
        """Yield the keys of a search's candidates (see `storage/journal/sieve.py`). It needs a journal."""
        assert self._journal is not None
        return sift(sieve, self._journal.tables.keys, self._journal.rows)

    def page(
        self, after: bytes, wall_ms: int, count_max: int, bytes_max: int | None = READ_BYTES
    ) -> list[Record]:
        """Return a slice of `Store.page`."""
        if self._journal and bytes_max is not None:
            return self._journal.page(after, wall_ms, count_max, bytes_max)
        return self._store.page(after, wall_ms, count_max)

    def last_key(self) -> bytes:
        """Return the greatest key, or b"" if the store is empty. The journal is not read."""
        keys = self._store.window(b"", b"\xff")  # b"\xff" is greater than every key.
        count = len(keys)
        return keys.keys(count - 1, count)[0] if count else b""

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
        bytes_max: int | None = READ_BYTES,
        disk_prefixes: tuple[str, ...] | None = None,
        names: Collection[str] = (),
        with_tombstones: bool = True,
    ) -> list[tuple[int, Record]]:
        """Return a slice of the records that `Candidates` describes.

        Args:
            disk_prefixes: read from the disk only records whose id or name may have one of them, so none for
                (). Records in memory come all the same. It excludes `backwards`, `prefixes` or `kinds`.
            names: a further condition, if any are given: the record belongs to one, or is a tombstone.
            with_tombstones: if false, a read with `names` does not go through the tombstones.
        """
        if names and isinstance(self._store, MemoryStore):
            return self._store.candidates_by_name(
                names,
                seq,
                wall_ms,
                count_max,
                backwards=backwards,
                floor_ms=floor_ms,
                bytes_max=bytes_max,
                with_tombstones=with_tombstones,
            )
        if self._journal:
            return self._journal.candidates(
                seq,
                wall_ms,
                count_max,
                backwards=backwards,
                prefixes=prefixes,
                kinds=kinds,
                floor_ms=floor_ms,
                bytes_max=bytes_max,
                disk_prefixes=disk_prefixes,
            )
        return self._candidates(
            seq, wall_ms, count_max, backwards=backwards, prefixes=prefixes, kinds=kinds, floor_ms=floor_ms
        )

    def texts_of(
        self, names: Collection[str], seq: int, wall_ms: int, count_max: int
    ) -> list[tuple[int, Record]]:
        """Return a slice like `candidates` with `names`, but do not go through all tombstones."""
        return self.candidates(seq, wall_ms, count_max, names=names, with_tombstones=False)

    def by_seqs(
        self, seqs: Sequence[int], wall_ms: int, bytes_max: int | None = READ_BYTES
    ) -> list[Record | None]:
        """Return the live record, or None, for each of the first sequence numbers, and at least for one."""
        if isinstance(self._store, MemoryStore):
            return self._store.by_seqs(seqs, wall_ms, bytes_max)
        return [self._by_seq(seq, wall_ms) for seq in seqs]

    def by_digests(
        self, digests: Sequence[bytes], wall_ms: int, bytes_max: int | None = READ_BYTES
    ) -> list[Record | None]:
        """Return the live record, or None, for each of the first digests, and at least for one."""
        if self._journal:
            return self._journal.by_digests(digests, wall_ms, bytes_max)
        return [self._store.by_digest(digest, wall_ms) for digest in digests]

    def expire(self, wall_ms: int, count_max: int) -> list[Record]:
        """Do a slice of `Store.expire`. It never raises, and only `next_end_ms` tells whether more is due."""
        if self._journal:
            return self._journal.expire(wall_ms, count_max, READ_BYTES)
        return self._store.expire(wall_ms, count_max)

    def key_of(self, seq: int) -> bytes | None:
        """Return the key of a record that is held, even if it has expired. The journal is not read."""
        if isinstance(self._store, MemoryStore):
            return self._store.key_of(seq)
        record = self._by_seq(seq, 0)
        return None if record is None else record.key

    def are_live(self, seqs: Sequence[int], wall_ms: int) -> list[bool]:
        """Return whether each sequence number has a live record. The journal is not read."""
        if isinstance(self._store, MemoryStore):
            return self._store.are_live(seqs, wall_ms)
        return [self._by_seq(seq, wall_ms) is not None for seq in seqs]

    def sum_young(self, lower_ms: int, upper_ms: int) -> tuple[int, int]:
        """Return what `MemoryStore.sum_young` does.

        Of another store, read the arrivals backwards, until a page has none stamped from `upper_ms` on.
        """
        if isinstance(self._store, MemoryStore):
            return self._store.sum_young(lower_ms, upper_ms)
        young = YoungSum(lower_ms, upper_ms)
        seq = self._store.statistics().seq + 1
        for _ in range(0, SEARCHED_RECORDS_MAX, SEARCH_PAGE_RECORDS):
            page = self._store.arrivals(seq, 0, SEARCH_PAGE_RECORDS, backwards=True)
            if all(record.time_stamp < upper_ms for _, record in page):
                return young.records, young.total
            young.add(record for _, record in page)
            seq = page[-1][0]
        return 0, 0

    # --- indexes, which need `has_indexes`, read no rows, and include expired records -------------------

    @property
    def has_indexes(self) -> bool:
        return isinstance(self._store, MemoryStore)

    def seqs(self, within: range, prefixes: tuple[str, ...]) -> list[int]:
        """Return the ascending sequence numbers in a range that `candidates` would read for the prefixes."""
        return self._tables.seqs(within, prefixes)

    def value_seqs(self, within: range) -> set[int]:
        """Return the sequence numbers in a range whose records have a series and are no clear or delete."""
        return self._tables.value_seqs(within)

    def tombstone_seqs(self, within: range) -> list[int]:
        return self._tables.tombstone_seqs(within)

    def seqs_of(self, keys: list[bytes]) -> list[int]:
        """Return the sequence numbers of those records that are held."""
        return self._tables.seqs_of(keys)

    def older_until(self, floor_ms: int) -> int:
        """Return a sequence number up to which all records are stamped before `floor_ms`."""
        return self._tables.older_until(floor_ms)

    @property
    def _tables(self) -> Tables:
        assert isinstance(self._store, MemoryStore)
        return self._store.tables

    def _by_seq(self, seq: int, wall_ms: int) -> Record | None:
        return dict(self._store.arrivals(seq - 1, wall_ms, 1)).get(seq)
