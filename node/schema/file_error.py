"""The error of files. It is apart from them, because the HTTP server turns it into a response."""


class FileError(Exception):
    """A failed read or write. `code` is for programs, `detail` for people."""

    def __init__(self, code: str, detail: str) -> None:
        super().__init__(detail)
        self.code = code
        self.detail = detail
