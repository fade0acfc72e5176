"""The error of files. It is apart from them, because the HTTP server turns it into a response."""

from collections.abc import Callable


class FileError(Exception):
    """A failed read or write. `code` is for programs, `detail` for people.

    Whoever gives up because of it calls `note_failure`, so that the node's health can tell of a lack of room.
    """

    def __init__(self, code: str, detail: str, note_failure: Callable[[], None] = lambda: None) -> None:
        super().__init__(detail)
        self.code = code
        self.detail = detail
        self.note_failure = note_failure
