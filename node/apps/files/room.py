"""Note when work has failed for lack of room for files, so that this node's health can tell.

A failed reservation alone is no failure: its caller may try again, pass the file on, or only have asked. So
the error carries the refusal, and whoever gives up calls `FileError.note_failure`.

A file that would not fit even on an empty node is its sender's mistake, and does not count.
"""

from collections.abc import Callable, Generator
from contextlib import contextmanager
from functools import partial

from node.apps.files.copies import space_error
from node.replication.capacity import FileLimit
from node.schema.file_error import FileError
from storage.files import BlobStore, NoSpace, Reservation


class Room:
    """Which limit keeps files out.

    Args:
        is_at_count: returns whether the node has as many files as it can have.

    Attributes:
        lacking: the limit that keeps a peer's file out now, if any.
    """

    def __init__(self, blob_store: BlobStore, is_at_count: Callable[[], bool]) -> None:
        self.lacking: FileLimit | None = None
        self._blob_store = blob_store
        self._is_at_count = is_at_count
        self._refused: tuple[FileLimit, int | None] | None = None

    def limit_for(self, size: int) -> FileLimit | None:
        """Return the limit that has kept out a file of this size, or None if the file can never fit."""
        blob_store = self._blob_store
        if blob_store.shortage():  # The default quota shrinks with the free disk, so no file may seem to fit.
            return "disk"
        if not blob_store.could_fit(size):
            return None
        return "quota" if blob_store.bytes + size > blob_store.bytes_max else "disk"

    def error(self, detail: str, limit: FileLimit | None, size: int | None) -> FileError:
        """Return the error for a file that this limit keeps out. `size` is as in `take_refusal`."""
        return FileError("no-room", detail, partial(self.note_failure, limit, size))

    @contextmanager
    def taking(self, size: int) -> Generator[None]:
        """Raise FileError if the body cannot reserve or write a file of this size."""
        try:
            yield
        except (NoSpace, OSError) as error:
            # A write can fail on a disk that has room. No reservation shows when that is over.
            is_measurable = isinstance(error, NoSpace) or self._blob_store.shortage()
            raise self.error(
                space_error(error), self.limit_for(size), size if is_measurable else None
            ) from None

    def note_failure(self, limit: FileLimit | None, size: int | None) -> None:
        if limit is not None:
            self._refused = limit, size

    def take_refusal(self) -> tuple[FileLimit, int | None] | None:
        """Return the limit and the size because of which work has last failed since the last call, if any.

        The size is None if room for that many bytes would not end the cause.
        """
        refused, self._refused = self._refused, None
        return refused

    def has_room(self, size: int) -> bool:
        """Return whether a file of this size fits now. For one that can never fit, any file counts."""
        blob_store = self._blob_store
        try:
            blob_store.grant(reservation := Reservation(), size if blob_store.could_fit(size) else 0)
        except NoSpace:
            return False
        blob_store.release(reservation)
        return not self._is_at_count()
