"""The sorted set of record keys, with the ranks and range sums that Negentropy needs.

Keys lie in sorted chunks. Each chunk caches the sum of its digests, and prefix counts and sums over the
chunks are recomputed lazily from the first changed one. So a range sum adds up digests in two chunks at most,
and the usual insertion, at the end, invalidates almost nothing.

Recently changed chunks are lists ("open"), the others tuples: the garbage collector untracks tuples of bytes,
but visits every key in a list (25 ms for 10^6 keys, measured). With `packs_keys`, a closed chunk is one
`bytes` instead, in which a key takes 40 bytes and not 88.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate, islice
from typing import overload

from storage.sums import SUM_MASK, digest_int, sum_digests
from validator.record import KEY_BYTES

# Measured with 10^6 keys: at 512, inserting an old key or computing a sum takes 50 % longer; below 256,
# updating the prefix sums takes longer.
CHUNK_KEYS_MAX = 256

# A full collection over 10^6 keys takes 2 to 4 ms, and a key that is minutes late still finds a list
# (measured).
OPEN_CHUNKS_MAX = 256


class _PackedKeys(Sequence[bytes]):
    __slots__ = ("_packed", "_starts")

    def __init__(self, keys: Sequence[bytes]) -> None:
        self._packed = b"".join(keys)
        self._starts = range(0, len(self._packed), KEY_BYTES)

    def __len__(self) -> int:
        return len(self._starts)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self[:])

    @overload
    def __getitem__(self, at: int) -> bytes: ...
    @overload
    def __getitem__(self, at: slice) -> list[bytes]: ...
    def __getitem__(self, at: int | slice) -> bytes | list[bytes]:
        if isinstance(at, slice):
            return [self._packed[start : start + KEY_BYTES] for start in self._starts[at]]
        start = self._starts[at]
        return self._packed[start : start + KEY_BYTES]


class Index:
    """Requires `chunk_keys_max` >= 2 and `open_chunks_max` >= 1."""

    def __init__(self, chunk_keys_max: int = CHUNK_KEYS_MAX, open_chunks_max: int = OPEN_CHUNKS_MAX) -> None:
        self.packs_keys = False
        self._chunk_keys_max = chunk_keys_max
        self._open_chunks_max = open_chunks_max
        self._chunks: list[Sequence[bytes]] = []
        self._open_count = 0  # never less than the real number of lists
        self._lows: list[bytes] = []  # lowest key of each chunk
        self._sums: list[int] = []  # sum of the digests of each chunk, without the modulo
        self._newest_due = False  # whether the sum of the newest chunk must be computed
        # _ranks[i] keys are before chunk i, and _totals[i] is their sum. Both are correct for i <= _settled.
        self._ranks: list[int] = [0]
        self._totals: list[int] = [0]
        self._settled = self._len = self._version = 0

    def __len__(self) -> int:
        return self._len

    def extend(self, keys: Sequence[bytes]) -> None:
        """Add keys, none of which may be present."""
        last = self._chunks[-1] if self._chunks else ()
        if len(keys) == 1 and type(last) is list and len(last) < self._chunk_keys_max and last[-1] < keys[0]:
            last.append(keys[0])  # a single post is usually the newest record
            self._newest_due = True
            self._changed(len(self._chunks) - 1, 1)
            return
        # One call with many keys takes 0.1 µs for each key. Separate calls take 0.4 µs (measured).
        if (new := sorted(keys)) and not self._chunks:
            self._insert_chunk(0, [], new[0], 0)
        while new:  # Begin with the newest chunk, because splitting a chunk moves all chunks after it.
            i = max(bisect_right(self._lows, new[-1]) - 1, 0)
            begin = bisect_left(new, self._lows[i]) if i else 0
            self._extend_chunk(i, new[begin:])
            del new[begin:]

    def discard(self, key: bytes) -> bool:
        """Return whether the key was present."""
        i = bisect_right(self._lows, key) - 1
        if i < 0:
            return False
        chunk = self._chunks[i]
        at = bisect_left(chunk, key)
        if at == len(chunk) or chunk[at] != key:
            return False
        chunk = self._open(i)
        del chunk[at]
        self._sums[i] -= digest_int(key)
        self._changed(i, -1)
        if not chunk:
            self._drop_chunk(i)
            return True
        if at == 0:
            self._lows[i] = chunk[0]
        self._merge_around(i)
        return True

    def first(self) -> bytes | None:
        return self._lows[0] if self._lows else None

    def after(self, key: bytes, count_max: int) -> list[bytes]:
        """Return up to `count_max` keys greater than `key`."""
        found: list[bytes] = []
        i = max(bisect_right(self._lows, key) - 1, 0)
        at = bisect_right(self._chunks[i], key) if self._chunks else 0
        while len(found) < count_max and i < len(self._chunks):
            found += self._chunks[i][at : at + count_max - len(found)]
            i, at = i + 1, 0
        return found

    def rank(self, key: bytes) -> int:
        """Return how many keys are smaller than `key`, which need not be present."""
        i = bisect_right(self._lows, key) - 1
        if i < 0:
            return 0
        self._settle()
        return self._ranks[i] + bisect_left(self._chunks[i], key)

    def keys(self, begin: int, end: int) -> list[bytes]:
        """Return the keys with ranks in [begin, end). Raises ValueError if out of range."""
        _check_range(begin, end, self._len)
        i, at = self._locate(begin)
        found: list[bytes] = []
        count = end - begin
        while len(found) < count:
            found += self._chunks[i][at : at + count - len(found)]
            i, at = i + 1, 0
        return found

    def sum_ids(self, begin: int, end: int) -> int:
        """Sum the digests with ranks in [begin, end), modulo 2^256. Raises ValueError if out of range."""
        # Source: Negentropy Protocol V1, "Fingerprint". Each digest is read as a little-endian integer.
        if end - begin <= self._chunk_keys_max // 2:
            return sum_digests(self.keys(begin, end)) & SUM_MASK
        _check_range(begin, end, self._len)
        return (self._total(end) - self._total(begin)) & SUM_MASK

    def window(self, lower: bytes, upper: bytes) -> IndexWindow:
        """Return a view of the keys in [lower, upper)."""
        begin = self.rank(lower)
        return IndexWindow(self, begin, max(begin, self.rank(upper)))

    @property
    def version(self) -> int:
        """Grows with every change."""
        return self._version

    def _changed(self, i: int, by: int) -> None:
        self._len += by
        self._version += 1
        if i < self._settled:
            self._settled = i

    def _open(self, i: int) -> list[bytes]:
        chunk = self._chunks[i]
        if not isinstance(chunk, list):
            self._count_open()
            self._chunks[i] = chunk = list(chunk)
        return chunk

    def _count_open(self) -> None:
        """Count one more open chunk. At the limit, first close all chunks."""
        if self._open_count >= self._open_chunks_max:
            close = _PackedKeys if self.packs_keys else tuple  # `tuple` does not copy a tuple
            self._chunks = [chunk if type(chunk) is _PackedKeys else close(chunk) for chunk in self._chunks]
            self._open_count = 0
        self._open_count += 1

    def _extend_chunk(self, i: int, keys: list[bytes]) -> None:
        """Insert sorted `keys` into chunk `i`, and split it if it grows too long."""
        chunk = self._open(i)
        # Sort only from the first new key on: 0.5 instead of 0.9 µs per key in a batch (measured).
        at = bisect_left(chunk, keys[0])
        chunk[at:] = sorted(chunk[at:] + keys)
        self._lows[i] = chunk[0]
        cut = self._chunk_keys_max // 2
        if i == len(self._chunks) - 1:
            # Compute the sum once, when it is needed: 0.1 instead of 0.4 µs per key (measured).
            self._newest_due = True
            # new keys are usually the newest, so leave this chunk full and begin another
            cut = self._chunk_keys_max
        else:
            self._sums[i] += sum_digests(keys)
        self._changed(i, len(keys))
        while len(self._chunks[i]) > self._chunk_keys_max:
            self._split(i, cut)
            i += 1

    def _split(self, i: int, cut: int) -> None:
        chunk = self._open(i)
        upper, chunk[cut:] = chunk[cut:], ()
        if self._newest_due and i == len(self._chunks) - 1:
            # the last chunk's sum is computed later
            self._sums[i], upper_sum = sum_digests(chunk), 0
        else:
            upper_sum = sum_digests(upper)
            self._sums[i] -= upper_sum
        self._insert_chunk(i + 1, upper, upper[0], upper_sum)
        # This is the case when keys arrive in order. Then nothing needs to be recomputed later.
        if self._settled == i:
            rank, total = self._ranks[i] + len(chunk), self._totals[i] + self._sums[i]
            self._ranks[i + 1 :], self._totals[i + 1 :] = [rank], [total]
            self._settled = i + 1

    def _merge_around(self, i: int) -> None:
        for left in (i, i - 1):
            if left < 0 or left + 1 >= len(self._chunks):
                continue
            if len(self._chunks[left]) + len(self._chunks[left + 1]) <= self._chunk_keys_max // 2:
                self._sum_newest()
                self._open(left).extend(self._chunks[left + 1])
                self._sums[left] += self._sums[left + 1]
                self._settled = min(self._settled, left)
                self._drop_chunk(left + 1)
                return

    def _insert_chunk(self, i: int, keys: list[bytes], low: bytes, total: int) -> None:
        self._count_open()
        self._chunks.insert(i, keys)
        self._lows.insert(i, low)
        self._sums.insert(i, total)

    def _drop_chunk(self, i: int) -> None:
        del self._chunks[i], self._lows[i], self._sums[i]

    def _settle(self) -> None:
        """Bring `_ranks` and `_totals` up to date."""
        i = self._settled
        if i == len(self._chunks) and len(self._ranks) == i + 1:
            return
        self._sum_newest()
        self._ranks[i:] = accumulate(map(len, islice(self._chunks, i, None)), initial=self._ranks[i])
        self._totals[i:] = accumulate(islice(self._sums, i, None), initial=self._totals[i])
        self._settled = len(self._chunks)

    def _sum_newest(self) -> None:
        if self._newest_due:
            self._sums[-1:] = [sum_digests(chunk) for chunk in self._chunks[-1:]]
            self._newest_due = False

    def _locate(self, rank: int) -> tuple[int, int]:
        """Return (chunk, offset in it)."""
        self._settle()
        # For the position after the last key, this is the next new chunk.
        i = bisect_right(self._ranks, rank) - 1
        return i, rank - self._ranks[i]

    def _total(self, rank: int) -> int:
        """Sum the digests of the first `rank` keys."""
        i, at = self._locate(rank)
        if at == 0:
            return self._totals[i]
        chunk = self._chunks[i]
        if at <= len(chunk) // 2:
            return self._totals[i] + sum_digests(chunk[:at])
        return self._totals[i + 1] - sum_digests(chunk[at:])


class IndexWindow:
    """A slice of an `Index`, ranked from 0. Its methods raise RuntimeError once the index has changed."""

    __slots__ = ("_begin", "_end", "_index", "_version")

    def __init__(self, index: Index, begin: int, end: int) -> None:
        self._index = index
        self._begin = begin
        self._end = end
        self._version = index.version

    def __len__(self) -> int:
        return self._end - self._begin

    def rank(self, key: bytes) -> int:
        self._check_fresh()
        return min(max(self._index.rank(key), self._begin), self._end) - self._begin

    def keys(self, begin: int, end: int) -> list[bytes]:
        self._check(begin, end)
        return self._index.keys(self._begin + begin, self._begin + end)

    def sum_ids(self, begin: int, end: int) -> int:
        self._check(begin, end)
        return self._index.sum_ids(self._begin + begin, self._begin + end)

    def _check(self, begin: int, end: int) -> None:
        self._check_fresh()
        _check_range(begin, end, len(self))

    def _check_fresh(self) -> None:
        if self._index.version != self._version:
            raise RuntimeError("the keys have changed, so this view of them is out of date; make a new one")


def _check_range(begin: int, end: int, length: int) -> None:
    if not 0 <= begin <= end <= length:
        raise ValueError(f"positions {begin} to {end} are not within 0 to {length}")
