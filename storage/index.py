"""Keep a sorted list of the keys of all records. With it, a node finds old records and compares its records
with those of other nodes.

A key is the time stamp of a record followed by its digest (a SHA-256). So the list is sorted by time. It is
divided into short chunks, so that adding a key is fast.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import accumulate, islice

from storage.sums import SUM_MASK, digest_int, sum_digests

CHUNK_KEYS_MAX = 256
"""The largest number of sort keys (a record's time stamp + hash) in one chunk of the sorted index."""
# Measured with 10^6 keys: with 512 keys in a chunk, it takes 50 % longer to add an old key or to compute a
# sum. With fewer than 256 there are more chunks, and it takes longer to update the counts and sums that are
# stored for each.

OPEN_CHUNKS_MAX = 256
"""How many chunks of the index may be Python lists at a time. The others are stored as tuples, because many
lists slow down the garbage collector."""
# With this number, a full pass of the collector over a million keys takes only 2 to 4 ms, and a key that
# arrives several minutes late still finds a list (measured).


# Two nodes compare their records by sums of digests. To find the sum of any range quickly, the index stores
# the sum of each chunk, and also the number and the sum of all keys before each chunk. So even for a long
# range, it must add up digests in only two chunks. If a chunk changes, the totals of later chunks are
# computed again when they are needed. New keys usually go into the last chunk, so it is cheap to add them.
# Chunks that changed recently are lists, and all others are tuples. Python's garbage collector ignores tuples
# of bytes, but looks at every key in every list (25 ms with 10^6 keys, measured).
class Index:
    """A sorted set of the sort keys of records (time stamp + SHA-256 digest). It quickly finds the position
    of a key, and the sum of the digests in any range. Nodes compare such sums to find out whether they hold
    the same records.

    Args:
        chunk_keys_max: the largest number of keys in one chunk of the set (at least 2).
        open_chunks_max: the largest number of chunks that are lists and not tuples (at least 1).
    """

    def __init__(self, chunk_keys_max: int = CHUNK_KEYS_MAX, open_chunks_max: int = OPEN_CHUNKS_MAX) -> None:
        self._chunk_keys_max = chunk_keys_max
        self._open_chunks_max = open_chunks_max
        self._chunks: list[list[bytes] | tuple[bytes, ...]] = []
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
        """Add the sort keys of new records (time stamp + hash, 40 bytes). They must not be in the index."""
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
        """Remove a record's sort key (time stamp + hash, 40 bytes). Return False if it was not in the set."""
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
        """Return the oldest record's sort key (time stamp + hash), or None if the set is empty."""
        return self._lows[0] if self._lows else None

    def after(self, key: bytes, count_max: int) -> list[bytes]:
        """Return the keys that follow `key` in the sorted set, at most `count_max`. `key` need not be in the
        set."""
        found: list[bytes] = []
        i = max(bisect_right(self._lows, key) - 1, 0)
        at = bisect_right(self._chunks[i], key) if self._chunks else 0
        while len(found) < count_max and i < len(self._chunks):
            found += self._chunks[i][at : at + count_max - len(found)]
            i, at = i + 1, 0
        return found

    def rank(self, key: bytes) -> int:
        """Return how many keys in the set are smaller than `key`, which need not be in the set."""
        i = bisect_right(self._lows, key) - 1
        if i < 0:
            return 0
        self._settle()
        return self._ranks[i] + bisect_left(self._chunks[i], key)

    def keys(self, begin: int, end: int) -> list[bytes]:
        """Return the keys at the positions `begin` to `end - 1` of the sorted set. The first position is 0.

        Raises:
            ValueError: the set does not have these positions.
        """
        _check_range(begin, end, self._len)
        i, at = self._locate(begin)
        found: list[bytes] = []
        count = end - begin
        while len(found) < count:
            found += self._chunks[i][at : at + count - len(found)]
            i, at = i + 1, 0
        return found

    def sum_ids(self, begin: int, end: int) -> int:
        """Return the sum of the digests at the positions `begin` to `end - 1` of the sorted set, modulo
        2^256. Two nodes compare such sums to find out whether they hold the same records.

        Raises:
            ValueError: the set does not have these positions.
        """
        # Source: Negentropy Protocol V1, "Fingerprint". Each digest is read as a little-endian integer.
        if end - begin <= self._chunk_keys_max // 2:
            return sum_digests(self.keys(begin, end)) & SUM_MASK
        _check_range(begin, end, self._len)
        return (self._total(end) - self._total(begin)) & SUM_MASK

    def window(self, lower: bytes, upper: bytes) -> "IndexWindow":
        """Return a view of the sort keys (time stamp + hash) from `lower` up to but not including `upper`."""
        begin = self.rank(lower)
        return IndexWindow(self, begin, max(begin, self.rank(upper)))

    @property
    def version(self) -> int:
        """A number that grows with every change of the set. It shows whether an older view of the set is
        still valid."""
        return self._version

    def _changed(self, i: int, by: int) -> None:
        self._len += by
        self._version += 1
        if i < self._settled:
            self._settled = i

    def _open(self, i: int) -> list[bytes]:
        """Make chunk `i` of the sorted keys editable (a list instead of a tuple), and return it."""
        chunk = self._chunks[i]
        if isinstance(chunk, tuple):
            self._count_open()
            self._chunks[i] = chunk = list(chunk)
        return chunk

    def _count_open(self) -> None:
        """Count one more editable chunk (a list of keys). At the limit, first turn all chunks into tuples."""
        if self._open_count >= self._open_chunks_max:
            self._chunks = [tuple(chunk) for chunk in self._chunks]  # does not copy chunks that are tuples
            self._open_count = 0
        self._open_count += 1

    def _extend_chunk(self, i: int, keys: list[bytes]) -> None:
        """Add new sorted keys to chunk `i`, and split the chunk if it gets too long."""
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
        """Split chunk `i` of the keys at position `cut`, because it is too long."""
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
        """Join chunk `i` of the keys with a neighbour if both are short, so that the number of chunks stays
        small."""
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
        """Update two cached values for each chunk: how many keys come before it, and the sum of their hashes.

        Start at the first chunk that has changed.
        """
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
        """Find the key at the position `rank` of the sorted set. Return the number of its chunk and its place
        there."""
        self._settle()
        # For the position after the last key, this is the next new chunk.
        i = bisect_right(self._ranks, rank) - 1
        return i, rank - self._ranks[i]

    def _total(self, rank: int) -> int:
        """Return the sum of the digests of the first `rank` keys in the sorted set."""
        i, at = self._locate(rank)
        if at == 0:
            return self._totals[i]
        chunk = self._chunks[i]
        if at <= len(chunk) // 2:
            return self._totals[i] + sum_digests(chunk[:at])
        return self._totals[i + 1] - sum_digests(chunk[at:])


class IndexWindow:
    """A read-only view of a part of the index, which holds each record's sort key (time stamp + hash).
    Positions are counted from the start of this part.

    It can be used until a key is added or removed. After that its methods raise RuntimeError.
    """

    __slots__ = ("_begin", "_end", "_index", "_version")

    def __init__(self, index: Index, begin: int, end: int) -> None:
        self._index = index
        self._begin = begin
        self._end = end
        self._version = index.version

    def __len__(self) -> int:
        return self._end - self._begin

    def rank(self, key: bytes) -> int:
        """Return how many keys in this view are smaller than `key`, which need not be in the view."""
        self._check_fresh()
        return min(max(self._index.rank(key), self._begin), self._end) - self._begin

    def keys(self, begin: int, end: int) -> list[bytes]:
        """Return the keys at the positions `begin` to `end - 1` of this view; see `Index.keys`."""
        self._check(begin, end)
        return self._index.keys(self._begin + begin, self._begin + end)

    def sum_ids(self, begin: int, end: int) -> int:
        """Return the sum of the digests at the positions `begin` to `end - 1` of this view; see
        `Index.sum_ids`."""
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
