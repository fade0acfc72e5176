"""Find the bytes that a node holds already, so that a client need not upload them.

A client may use only the bytes of a file that it may read. To it, all other bytes are absent.
"""

import os
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from pathlib import Path

from cluster.files.availability import COMPLETE
from node.admission import is_reserved
from node.apps.files.copies import Content
from node.apps.files.files import Files
from node.inputs.media_types import HEAD_BYTES
from node.schema.file_error import FileError
from storage.files import Blob, Damaged, Spool
from validator.manifest import CHUNK_BYTES, Manifest

# One call in a thread checks this many chunks, because it cannot be cancelled.
_CHECK_CHUNKS = 256

COPY_GONE = "the node's copy of these bytes has just gone; send the file again"


class HeldBytes:
    """The complete copies of one node, as one client may see them."""

    def __init__(self, files: Files, may_read: Callable[[str], bool]) -> None:
        self._files = files
        self._may_read = may_read

    def is_usable(self, content: Content) -> bool:
        """Whether the copy is complete, and belongs to a live file that the client may read."""
        if content.availability.state != COMPLETE:
            return False
        files = map(self._files.get, filter(self._may_read, list(content.ids)))
        return any(file and file.record.id in content.ids and not is_reserved(file.record) for file in files)

    def find_all(self, digests: Collection[tuple[int, str]]) -> dict[tuple[int, str], Content]:
        """Return the usable copies by (size, SHA-256)."""
        contents = self._files.copies.contents
        if all(size <= CHUNK_BYTES for size, _ in digests):
            found = [contents.get(Manifest("", size, "", sha256).content) for size, sha256 in digests]
        else:  # the address of a larger file also depends on its pages
            found = [c for c in contents.values() if (c.manifest.size, c.manifest.sha256) in digests]
        return {(c.manifest.size, c.manifest.sha256): c for c in found if c and self.is_usable(c)}

    def find(self, size: int, sha256: str) -> Content | None:
        """Return a usable copy of this size, and with this hash unless that is empty."""
        found = [c for c in self._files.copies.contents.values() if c.manifest.size == size]
        return next((c for c in found if sha256 in ("", c.manifest.sha256) and self.is_usable(c)), None)

    async def verified(self, contents: Collection[Content]) -> set[Content]:
        """Read these copies from the disk, and return the intact ones. The others are fetched again."""
        copies = self._files.copies
        intact = {content for content in contents if content.blob}
        chunks = [(c, c.blob, number) for c in intact if c.blob for number in range(c.manifest.chunks)]
        for start in range(0, len(chunks), _CHECK_CHUNKS):
            for content, number in await copies.on_disk(_damaged, chunks[start : start + _CHECK_CHUNKS]):
                intact.discard(content)
                await copies.read(content, partial(Blob.read_chunk, number=number), number)
        return intact

    def keep(self, content: Content) -> None:
        """Keep the copy as if it had been uploaded here, even on a node that fetches on demand.

        Raises FileError if its last file has expired just now.
        """
        if content.availability.state != COMPLETE:
            raise FileError("busy", COPY_GONE)
        if not content.availability.keeps:
            self._files.swarm.uploaded(content.availability)


class HashingSpool(Spool):
    """Hashes an upload and keeps its first bytes, but writes nothing."""

    def __init__(self) -> None:
        super().__init__(Path(os.devnull))
        self._head = b""

    def append(self, data: bytes) -> None:
        self._head += data[: HEAD_BYTES - len(self._head)]
        self._hasher.update(data)
        self.size += len(data)

    def head(self, size: int) -> bytes:
        return self._head[:size]

    def hash_more(self) -> bool:
        return False

    def save_note(self, note: Callable[[int], bytes]) -> None:
        pass

    def remove(self) -> None:
        pass


def _damaged(chunks: Iterable[tuple[Content, Blob, int]]) -> Sequence[tuple[Content, int]]:
    found = list[tuple[Content, int]]()
    for content, blob, number in chunks:
        try:
            blob.read_chunk(number)
        except Damaged, OSError:
            found.append((content, number))
    return found
