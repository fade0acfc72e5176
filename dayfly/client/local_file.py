"""Read a file that is to be sent, and compute its manifest."""

import errno
import hashlib
import os
import re
import stat
import tempfile
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from msgspec.structs import replace

from dayfly.client.request import BadOption
from dayfly.client.transfer import BLOCK_BYTES, FileProgress, FileTransfer
from node.inputs.media_types import HEAD_BYTES, type_by_content, type_by_name
from node.inputs.names import base_name
from node.inputs.text import without_surrogates
from node.system import HAS_MODES
from validator.manifest import MEDIA_TYPE, MODE_BITS, MTIME_MS_MAX, FileHasher, Manifest, parse_manifest


class BadFile(BadOption):
    """This file cannot be sent, but others with the same options can."""


def mode_and_time(status: os.stat_result) -> tuple[int | None, int | None]:
    """Return `mode` and `mtime_ms` for a manifest."""
    mtime_ms = status.st_mtime_ns // 1_000_000
    mode = status.st_mode & MODE_BITS if HAS_MODES else None
    return mode, mtime_ms if abs(mtime_ms) <= MTIME_MS_MAX else None


def checked_type(name: str, type: str | None) -> str:
    """Return the given type, or guess it from the name. Raises BadOption, and BadFile for the name."""
    type = (type_by_name(name) if type is None else type).lower()
    if not re.fullmatch(MEDIA_TYPE, type):
        raise BadOption(f"the type {type[:200]!r} is not allowed; a type looks like image/png")
    if parse_manifest(Manifest(name, 0, type, "0" * 64).text()) is None:
        rule = "a name has 1 to 255 bytes without control characters; give another with --name"
        raise BadFile(f"the name {name[:255]!r} is not allowed; {rule}")
    return type


def sent_name(path: str) -> str:
    """Return the name under which a file is sent. Bytes that are not UTF-8 become U+FFFD."""
    return without_surrogates(base_name(path))


@dataclass(frozen=True)
class LocalFile:
    """The file's bytes begin at `start` in the seekable `stream`."""

    stream: IO[bytes]
    start: int
    manifest: Manifest

    def has_changed(self) -> bool:
        self.stream.seek(self.start)
        sha256, left = hashlib.sha256(), self.manifest.size
        while block := self.stream.read(min(BLOCK_BYTES, left)):
            sha256.update(block)
            left -= len(block)
        return sha256.hexdigest() != self.manifest.sha256


@contextmanager
def read_file(
    source: str | Path | IO[bytes],
    name: str,
    type: str | None,
    transfer: FileTransfer,
    signed: bool = True,
    check_size: Callable[[int], None] | None = None,
) -> Generator[LocalFile]:
    """Open a file and compute its manifest. A pipe is spooled to a temporary file for the second pass.

    Unless `signed`, the manifest lacks the pages. They double the hashing, and only a signature needs them.
    `check_size` can raise an exception before anything is read. It is not called for a pipe.
    """
    hasher = FileHasher(paged=signed)
    type = checked_type(name, type)
    with ExitStack() as stack:
        stream = stack.enter_context(open(source, "rb")) if isinstance(source, str | Path) else source
        kept, start, size = stream, 0, None
        try:
            start = _position(stream)
            size = stream.seek(0, os.SEEK_END) - stream.seek(start)
        except OSError:
            start, kept = 0, stack.enter_context(tempfile.TemporaryFile())
        if size is not None and check_size is not None:
            check_size(size)
        while block := stream.read(BLOCK_BYTES):
            hasher.update(block)
            if kept is not stream:
                kept.write(block)
            transfer.report(FileProgress("read", hasher.size, size))
        kept.seek(start)
        type = type_by_content(name, type, kept.read(HEAD_BYTES))
        mode, mtime_ms = _mode_and_time_of(stream)
        yield LocalFile(kept, start, replace(hasher.manifest(name, type), mode=mode, mtime_ms=mtime_ms))


def _mode_and_time_of(stream: IO[bytes]) -> tuple[int | None, int | None]:
    """Return the mode and time of a stream. A pipe has neither, and nor has a file without a name."""
    with suppress(OSError, AttributeError):  # a stream without a descriptor
        status = os.fstat(stream.fileno())
        if stat.S_ISREG(status.st_mode) and status.st_nlink:
            return mode_and_time(status)
    return None, None


def _position(stream: IO[bytes]) -> int:
    """Raises OSError for a pipe or a terminal, also on Windows, where seeking in them seems to work."""
    mode = 0
    with suppress(OSError, AttributeError):  # a stream without a descriptor
        mode = os.fstat(stream.fileno()).st_mode
    if stat.S_ISFIFO(mode) or stat.S_ISCHR(mode):
        raise OSError(errno.ESPIPE, os.strerror(errno.ESPIPE))
    return stream.tell()
