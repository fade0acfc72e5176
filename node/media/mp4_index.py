"""Read the index at the beginning of a fragmented MP4 file. It says where each few seconds of video are.

Source:
    ISO/IEC 14496-12, sections 4.2 (boxes) and 8.16.3 (`sidx`). RFC 6381, section 3.3 (names of codecs).
"""

import struct
from typing import Final, NamedTuple

INDEX_BYTES_MAX: Final = 1024 * 1024
"""How many bytes to read from the start of an MP4 file to get its whole index of segments.

The index has at most 65,535 entries of 12 bytes.
"""


class Segment(NamedTuple):
    """A few seconds of picture or sound that a player can fetch and play on their own."""

    start: int
    size: int
    duration_s: float


class Mp4Index(NamedTuple):
    """The index of an MP4 file, which lists the file's segments.

    The index is at the byte positions `start` to `stop`. The bytes before `start` initialize the decoder.
    """

    codecs: str
    start: int
    stop: int
    timescale: int
    segments: list[Segment]

    @property
    def duration_s(self) -> float:
        """How long the file plays."""
        return sum(segment.duration_s for segment in self.segments)

    @property
    def file_bytes(self) -> int:
        """The position in the file at which the last segment ends."""
        return self.segments[-1].start + self.segments[-1].size

    @property
    def average_bandwidth(self) -> int:
        """How many bits a second a player must fetch on average."""
        return round(8 * (self.file_bytes - self.stop) / self.duration_s)

    @property
    def bandwidth(self) -> int:
        """The peak bit rate of the file, in bits per second. Segments shorter than a second are ignored."""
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
    except (struct.error, IndexError, ZeroDivisionError):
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
