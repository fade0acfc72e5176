"""Keep the indexes of folders as hidden files.

The manifest's `message` is the folder's prefix, so a node reads only the indexes that concern a request.
"""

import math
from collections.abc import Collection
from contextlib import aclosing

import msgspec
import trio

from node.admission import OwnRecord, Submission
from node.apps.files.files import INDEX_PREFIX, File, Files
from node.apps.files.folders import StoredIndex
from node.apps.files.reading import read_pieces
from node.apps.files.uploads import PostedFile, Uploads
from node.apps.values.values import Values
from node.names.new_id import new_id
from node.schema.file_error import FileError
from validator.folder_index import INDEX_BYTES_MAX, BadIndex, check_index, decode_limited, is_inside
from validator.label import TTL_S_MIN

# After this many indexes, other tasks get a turn.
_TURN_INDEXES = 50


def index_files(files: Files, prefix: str, origin: str = "") -> list[File]:
    """Return the indexes of this folder, of its subfolders and of its parents. Raises FileError."""
    files.check_on()
    start = f"{INDEX_PREFIX}{origin}/" if origin else INDEX_PREFIX
    return [
        file
        for file in list(files.indexes.values())
        if file.record.id.startswith(start)
        and (file.manifest.message.startswith(prefix) or prefix.startswith(file.manifest.message))
        and files.get(file.record.id)
    ]


async def read_index(files: Files, file: File) -> StoredIndex:
    """Return the content of an index's file, and fetch it if needed. Raises FileError."""
    try:
        if file.manifest.size > INDEX_BYTES_MAX:
            raise BadIndex("it is too large")
        async with aclosing(read_pieces(files, file, 0, file.manifest.size)) as pieces:
            data = b"".join([piece async for piece in pieces])
        return await trio.to_thread.run_sync(_parse, data, file.manifest.message, limiter=files.index_thread)
    except BadIndex as error:
        raise FileError("no-source", f"the index of {file.manifest.message!r} is invalid: {error}") from None


def _parse(data: bytes, prefix: str) -> StoredIndex:
    stored = decode_limited(data, StoredIndex)
    if stored.prefix != prefix:
        raise BadIndex("it is that of another folder")
    check_index(stored.index, prefix)
    return stored


class DroppedNames:
    """Finds the names whose newest version an index hides."""

    def __init__(self, files: Files, values: Values) -> None:
        self._files = files
        self._values = values
        # `StoredIndex.removed` by the digest of its record, because a script may ask for each of its files.
        self._removed: dict[bytes, dict[str, int]] = {}

    async def among(self, names: Collection[str]) -> set[str]:
        """Return the names that are hidden. An unreadable index hides every earlier file of its folder."""
        names = [name for name in names if "/" in name]
        if not names:
            return set()
        indexes = index_files(self._files, "")
        dropped = set[str]()
        living = {file.record.digest for file in indexes}
        self._removed = {digest: each for digest, each in self._removed.items() if digest in living}
        for number, file in enumerate(indexes, 1):
            if number % _TURN_INDEXES == 0:
                await trio.lowlevel.checkpoint()
            inside = [name for name in names if is_inside(name, file.manifest.message)]
            if not inside:
                continue
            removed = self._removed.get(file.record.digest)
            try:
                if removed is None:
                    removed = (await read_index(self._files, file)).removed
                    self._removed[file.record.digest] = removed
            except FileError:
                removed = dict.fromkeys(inside, file.record.time_stamp)
            for name in removed.keys() & inside:
                newest = self._values.newest(name)
                if newest is not None and newest.time_stamp <= removed[name]:
                    dropped.add(name)
        return dropped


async def write_index(uploads: Uploads, stored: StoredIndex, ends_ms: int, ttl_ms: int) -> Submission:
    """Store an index until `ends_ms`, or for the cluster's `ttl_ms` if that is less. Raises FileError."""
    data = msgspec.json.encode(stored)
    if len(data) > INDEX_BYTES_MAX:
        raise FileError("too-large", f"an index may have {INDEX_BYTES_MAX:,} bytes; send smaller folders")
    id = f"{INDEX_PREFIX}{stored.index.origin}/{new_id(uploads.wall_ms())}"
    life_s = math.ceil((ends_ms - uploads.wall_ms()) / 1000)
    ttl_s = max(min(life_s, ttl_ms // 1000), TTL_S_MIN)
    posted = PostedFile("index.json", "application/json", id, ttl=ttl_s, message=stored.prefix)
    with await uploads.begin(posted, len(data)) as upload:
        await upload.write(data)
        return await upload.publish(
            lambda record: uploads.submit(OwnRecord(*msgspec.structs.astuple(record)))
        )
