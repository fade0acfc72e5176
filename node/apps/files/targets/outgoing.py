"""A file on its way to a target, and the errors of sending it."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import IO

from node.delivery.failure import Failure
from validator.manifest import Manifest

BLOCK_BYTES = 256 * 1024

# The socket timeout: a web server neither takes bytes nor responds.
TARGET_SILENCE_S = 30.0

UNREADABLE = "the node cannot read the file from its disk"


class UploadBroken(Failure):
    def __init__(self) -> None:
        super().__init__("the upload broke off", final=True, status=400)


class NotStreamable(Failure):
    """This attempt could go on only with the whole file."""

    def __init__(self, message: str) -> None:
        super().__init__(message, final=True, status=502)


@dataclass
class ArrivingFile:
    """A file whose upload may still run, so its size is unknown.

    Attributes:
        size_max: an upper bound, which is close unless more files follow in the form.
        length: `size_max` if a request may announce it as the file's length, and otherwise None.
        read: blocks until it has bytes from an offset on. Returns none at the end. Raises Failure.
        may_be_whole: the target was told of the end, so another attempt could store the file twice.
    """

    id: str
    name: str
    content_type: str
    size_max: int | None
    length: int | None
    read: Callable[[int], bytes]
    check: Callable[[], None]
    offset: int = 0
    may_be_whole: bool = False

    def blocks(self, offset: int = 0) -> Iterator[bytes]:
        self.offset = offset
        while block := self.read(self.offset):
            yield block
            self.offset += len(block)


@dataclass(frozen=True)
class OutgoingFile:
    """A file on the node's disk.

    Attributes:
        check: runs before each block is read, and raises Failure to cancel the transfer.
        answer_s: how long a web server may take to answer once it has the whole request.
    """

    id: str
    manifest: Manifest
    stream: IO[bytes]
    check: Callable[[], None]
    answer_s: float = TARGET_SILENCE_S

    @property
    def name(self) -> str:
        return self.manifest.name

    @property
    def content_type(self) -> str:
        return self.manifest.content_type

    def blocks(self, offset: int = 0) -> Iterator[bytes]:
        """Yield the bytes of the file from `offset` on. Raises Failure."""
        while offset < self.manifest.size:
            self.check()
            try:
                self.stream.seek(offset)
                block = self.stream.read(min(BLOCK_BYTES, self.manifest.size - offset))
            except OSError:
                block = b""
            if not block:
                raise Failure(UNREADABLE, final=True, status=500)
            yield block
            offset += len(block)
