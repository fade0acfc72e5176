"""Stream a file to a reader, also while its chunks are still arriving from peers."""

import math
from collections.abc import AsyncGenerator
from functools import partial

import trio

from cluster.files.availability import NO_ROOM, Availability
from node.apps.files.files import File, Files
from node.schema.file_error import FileError
from storage.files import Blob
from validator.manifest import CHUNK_BYTES

# A read fails after waiting this long for a chunk that no peer holds.
NO_SOURCE_S = 3.0

# A read fails after this long without progress, even if a node holds the chunk.
STALLED_S = 30.0

# The read buffer that all readers share, and the minimum for each. A slow client pins one piece in memory,
# but large pieces halve the CPU time (measured).
PIECES_BYTES, PIECE_BYTES_MIN = 4 * CHUNK_BYTES, 64 * 1024


async def read_pieces(files: Files, file: File, start: int, stop: int) -> AsyncGenerator[bytes]:
    """Yield the bytes in [start, stop), fetching missing chunks.

    Raises:
        FileError: the file is gone or does not fit, or no node has the next chunk.
    """
    reader = object()
    with files.using(file) as content:
        try:
            while start < stop:
                number = start // CHUNK_BYTES
                await _wait_for_chunk(files, file, reader, number)
                size = max(PIECES_BYTES // files.readers, PIECE_BYTES_MIN)
                end = min(start + size, stop, (number + 1) * CHUNK_BYTES)
                piece = await files.copies.read(content, partial(Blob.read, start=start, stop=end), number)
                if piece is not None:
                    yield piece
                    start = end
                elif content.availability.holds(number):
                    raise FileError("busy", "the node cannot read the file from its disk; try again")
        finally:
            files.swarm.reads(content.availability, reader, None)


async def _wait_for_chunk(files: Files, file: File, reader: object, number: int) -> None:
    seen, since_s = None, math.inf
    while True:
        content = files.content(file)
        availability = content.availability
        if not availability.holds(number):
            files.copies.fetch(content)
        files.swarm.reads(availability, reader, number)
        if availability.holds(number):
            return
        if availability.state == NO_ROOM:
            raise FileError("no-room", content.error)
        far = sum(report.chunks for report in files.swarm.far(availability))
        if seen != (availability.bits, availability.offered, far) or files.copies.recovering:
            seen, since_s = (availability.bits, availability.offered, far), trio.current_time()
        waited_s = trio.current_time() - since_s
        is_offered = availability.offered >> number & 1
        is_expected = is_offered or files.replica_map.is_coming(availability)
        if waited_s > (STALLED_S if is_expected else NO_SOURCE_S):
            raise FileError("no-source", _why_missing(files, availability))
        if not (is_offered or far) and waited_s > NO_SOURCE_S / 3:
            files.swarm.ask_everywhere(availability)  # a node that nobody reports on may have it
        with trio.move_on_after(NO_SOURCE_S / 6):
            await content.changed.wait()


def _why_missing(files: Files, availability: Availability) -> str:
    why = f"{availability.lost} of {availability.chunks} chunks of this file are on no linked node"
    obstacle = files.replica_map.obstacle(availability)
    if not availability.lost:
        why = "no other node sends this file"
    return f"{why}; {obstacle}" if obstacle else why
