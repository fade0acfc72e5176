"""Note when this node lacks room for files, so that its health can tell.

A file that would not fit even on an empty node is its sender's mistake, and does not count.
"""

from collections.abc import Generator
from contextlib import contextmanager

from node.replication.capacity import FileLimit
from node.schema.file_error import FileError
from storage.files import BlobStore


class Room:
    """Which limit keeps files out.

    Attributes:
        lacking: the limit that keeps a peer's file out now, if any.
    """

    def __init__(self, blob_store: BlobStore) -> None:
        self.lacking: FileLimit | None = None
        self._blob_store = blob_store
        self._refused: FileLimit | None = None

    def limit_for(self, size: int) -> FileLimit | None:
        """Return the limit that has kept out a file of this size, or None if the file can never fit."""
        blob_store = self._blob_store
        if blob_store.shortage():  # The default quota shrinks with the free disk, so no file may seem to fit.
            return "disk"
        if not blob_store.could_fit(size):
            return None
        return "quota" if blob_store.bytes + size > blob_store.bytes_max else "disk"

    def note_refusal(self, limit: FileLimit | None) -> None:
        self._refused = limit or self._refused

    @contextmanager
    def noting_refusal(self, size: int) -> Generator[None]:
        """Note it if the body refuses an upload of this size for lack of room."""
        try:
            yield
        except FileError as error:
            if error.code == "no-room":
                self.note_refusal(self.limit_for(size))
            raise

    def take_refusal(self) -> FileLimit | None:
        """Return the limit that has refused an upload since the last call, if any."""
        refused, self._refused = self._refused, None
        return refused
