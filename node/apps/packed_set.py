"""A sorted set for indexes with an entry for each record. A `bytes` in a list would take 41 bytes more."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from typing import Final

# Bounds the memory that an insertion or a removal moves.
CHUNK_ENTRIES_MAX: Final = 256


class PackedSet:
    """Byte strings of `width` bytes, in order. It must not change during an iteration.

    An entry usually begins with a key, by which `find` and `discard` look it up, and ends with a payload.
    """

    __slots__ = ("_chunks", "_count", "_width")

    def __init__(self, width: int) -> None:
        self._width = width
        self._count = 0
        self._chunks: list[bytearray] = []  # No chunk is empty, so they compare like their first entries.

    def __len__(self) -> int:
        return self._count

    def first(self) -> bytes:
        """Return the lowest entry, or b"" if there is none."""
        return bytes(self._chunks[0][: self._width]) if self._chunks else b""

    def last(self) -> bytes:
        """Return the highest entry, or b"" if there is none."""
        return bytes(self._chunks[-1][-self._width :]) if self._chunks else b""

    def add(self, entry: bytes) -> bool:
        """Add an entry, and return whether it is new."""
        chunks, width = self._chunks, self._width
        if chunks and entry <= chunks[-1][-width:]:
            i, at = self._locate(entry)
            chunk = chunks[i]
            if chunk.startswith(entry, at):
                return False
            chunk[at:at] = entry
            if len(chunk) > CHUNK_ENTRIES_MAX * width:
                half = CHUNK_ENTRIES_MAX // 2 * width
                chunks[i : i + 1] = chunk[:half], chunk[half:]
        elif chunks and len(chunks[-1]) < CHUNK_ENTRIES_MAX * width:
            chunks[-1] += entry
        else:
            chunks.append(bytearray(entry))
        self._count += 1
        return True

    def update(self, entries: list[bytes]) -> None:
        """Add entries that differ from each other. Those above `last` take much less time than with `add`."""
        chunks = self._chunks
        entries = sorted(entries)
        at = bisect_right(entries, self.last())
        for entry in entries[:at]:
            self.add(entry)
        self._count += len(entries) - at
        while at < len(entries):
            if not chunks or len(chunks[-1]) == CHUNK_ENTRIES_MAX * self._width:
                chunks.append(bytearray())
            room = CHUNK_ENTRIES_MAX - len(chunks[-1]) // self._width
            chunks[-1] += b"".join(entries[at : at + room])
            at += room

    def find(self, key: bytes) -> bytes:
        """Return the first entry that begins with `key`, or b""."""
        if not self._chunks:
            return b""
        i, at = self._locate(key)
        chunk = self._chunks[i]
        return bytes(chunk[at : at + self._width]) if chunk.startswith(key, at) else b""

    def discard(self, key: bytes) -> bool:
        """Remove the first entry that begins with `key`, and return whether there was one."""
        if not self._chunks:
            return False
        i, at = self._locate(key)
        chunk = self._chunks[i]
        if not chunk.startswith(key, at):
            return False
        del chunk[at : at + self._width]
        if not chunk:
            del self._chunks[i]
        self._count -= 1
        return True

    def retain(self, is_kept: Callable[[bytes], bool]) -> None:
        """Remove the entries for which `is_kept` is false."""
        width = self._width
        for chunk in self._chunks:
            data = bytes(chunk)
            entries = [data[at : at + width] for at in range(0, len(data), width)]
            chunk[:] = b"".join([entry for entry in entries if is_kept(entry)])
        self._chunks = [chunk for chunk in self._chunks if chunk]
        self._count = sum(map(len, self._chunks)) // width

    def descending(self, below: bytes | None = None) -> Iterator[bytes]:
        """Yield the entries, or those that sort before `below`, highest first."""
        chunks, width = self._chunks, self._width
        if not chunks:
            return
        last, end = (len(chunks) - 1, len(chunks[-1])) if below is None else self._locate(below)
        for i in range(last, -1, -1):
            data = bytes(chunks[i])
            for at in range(end if i == last else len(data), 0, -width):
                yield data[at - width : at]

    def _locate(self, key: bytes) -> tuple[int, int]:
        """Return the chunk and the offset of the first entry that is not below `key`, or else of the end."""
        chunks, width = self._chunks, self._width
        i = bisect_left(chunks, key)
        if i == 0 or chunks[i - 1][-width:] < key:
            return (i, 0) if i < len(chunks) else (i - 1, len(chunks[-1]))
        data = bytes(chunks[i - 1])
        offsets = range(0, len(data), width)
        return i - 1, width * bisect_left(offsets, key, key=lambda at: data[at : at + width])
