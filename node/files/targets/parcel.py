"""What all kinds of targets share: the file to send, and the error if that fails."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import IO

from validator.manifest import Manifest

_BLOCK_BYTES = 256 * 1024


class TargetError(Exception):
    """Sending a file to a target (a server outside the cluster) has failed.

    Clients see the message. It never quotes a target or a library, because they may repeat a secret.

    Attributes:
        status: an HTTP status.
        repeatable: whether another attempt may help, and cannot store the file twice.
    """

    def __init__(self, status: int, message: str, repeatable: bool = False) -> None:
        super().__init__(message)
        self.status = status
        self.repeatable = repeatable


@dataclass(frozen=True)
class Parcel:
    """A file to send to one outside server. `check` raises TargetError if it must no longer be sent."""

    id: str
    manifest: Manifest
    stream: IO[bytes]
    check: Callable[[], None]

    def blocks(self, offset: int = 0) -> Iterator[bytes]:
        """Yield the bytes of the file from `offset` on. Raises TargetError."""
        while offset < self.manifest.size:
            self.check()
            try:
                self.stream.seek(offset)
                block = self.stream.read(min(_BLOCK_BYTES, self.manifest.size - offset))
            except OSError:
                block = b""
            if not block:
                raise TargetError(500, "the node cannot read the file from its disk")
            yield block
            offset += len(block)
