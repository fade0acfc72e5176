"""Read the segment index of a fragmented MP4.

ISO/IEC 14496-12, sections 4.2 (boxes) and 8.16.3 (`sidx`). RFC 6381, section 3.3 (names of codecs).
"""

import struct
from typing import Final, NamedTuple

# Covers the whole index, which has at most 65,535 entries of 12 bytes.
INDEX_BYTES_MAX: Final = 1024 * 1024


class Segment(NamedTuple):
    start: int
    size: int
    duration_s: float


class Mp4Index(NamedTuple):
    """The `sidx` box lies at [start, stop). The bytes before it are the initialization segment."""

    codecs: str
    start: int
    stop: int
    timescale: int
    segments: list[Segment]

    @property
    def duration_s(self) -> float:
        return sum(segment.duration_s for segment in self.segments)

    @property
    def file_bytes(self) -> int:
        """Where the last segment ends."""
        return self.segments[-1].start + self.segments[-1].size

    @property
    def average_bandwidth(self) -> int:
        """In bits per second."""
        return round(8 * (self.file_bytes - self.stop) / self.duration_s)

    @property
    def bandwidth(self) -> int:
        """The peak, in bits per second. Segments shorter than a second are ignored."""
        rates = (round(8 * s.size / s.duration_s) for s in self.segments if s.duration_s >= 1)
        return max((self.average_bandwidth, *rates))


def read_index(head: bytes) -> Mp4Index:
    """Read the index from the first bytes of a file with H.264 or AAC. Raises ValueError if there is none."""
    try:
        start, stop = _find_box(head, b"sidx")
        layout = struct.Struct(">16xI8xQ2xH" if head[start + 8] else ">16xI4xI2xH")
        timescale, offset, count = layout.unpack_from(head, start)
        position, segments = stop + offset, list[Segment]()
        for number in range(count):
            size, ticks = struct.unpack_from(">II4x", head, start + layout.size + 12 * number)
            segments.append(Segment(position, size, ticks / timescale))
            position += size
    except struct.error, IndexError, ZeroDivisionError:
        raise ValueError("the index is missing or damaged") from None
    if not any(segment.duration_s for segment in segments):
        raise ValueError("the index is empty")
    _, is_picture, setup = head[:start].partition(b"avcC")
    codecs = f"avc1.{setup[1:4].hex()}" if is_picture else "mp4a.40.2"
    return Mp4Index(codecs, start, stop, timescale, segments)


def _find_box(head: bytes, wanted: bytes) -> tuple[int, int]:
    start = 0
    while True:
        size, kind = struct.unpack_from(">I4s", head, start)
        if kind == wanted:
            return start, start + size
        start += max(size, 8)
