"""The index of a folder: what belonged to it when it was sent. Nodes and clients check it by these rules.

Paths are relative to the folder's prefix. The field names are a wire and disk format.
"""

import re
from collections.abc import Iterable
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta

from validator.manifest import FILE_BYTES_MAX
from validator.size_and_time import ID_BYTES_MAX

INDEX_BYTES_MAX: Final = 32 * 1024 * 1024

# For each list of an index.
INDEX_ENTRIES_MAX: Final = 100_000

PATH_CHARS_MAX: Final = 4096

# Of a path that is too long for an id, the ids of its versions keep at least this beginning.
KEPT_BYTES: Final = 200

# No set-user-id, set-group-id or sticky bit.
Mode = Annotated[int, Meta(ge=0, le=0o777)]
# In nanoseconds, it fits into 64 bits.
TimeMs = Annotated[int, Meta(ge=-(9 * 10**12), le=9 * 10**12)]

_BAD_PATH: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]|(?:\A|/)\.{0,2}(?:/|\Z)")

_TOO_MANY: Final = f"it may have {INDEX_ENTRIES_MAX:,} entries and {INDEX_BYTES_MAX:,} bytes at most"


class BadIndex(ValueError):
    """The message says which rule the index breaks."""


class IndexedFile(msgspec.Struct, frozen=True, gc=False):
    """A file of a folder. `id` is that of the version that was sent."""

    path: str
    id: Annotated[str, Meta(min_length=1, max_length=ID_BYTES_MAX)]
    size: Annotated[int, Meta(ge=0, le=FILE_BYTES_MAX)]
    sha256: Annotated[str, Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    mode: Mode | None = None
    mtime_ms: TimeMs | None = None


class IndexedFolder(msgspec.Struct, frozen=True, gc=False):
    """A folder inside a folder. The empty path is the folder itself."""

    path: str
    mode: Mode | None = None
    mtime_ms: TimeMs | None = None


class FolderIndex(msgspec.Struct, frozen=True, kw_only=True):
    """What a sender says about a folder.

    Attributes:
        origin: stands for the sending machine and folder. An index replaces only those of its own origin.
        left_out: the paths that are in the folder, but were not sent. They may be any text.
        special: likewise for links, devices, pipes and sockets, without which a folder counts as whole.
        coming: the paths of files that are about to be uploaded. With them, this only announces a send, and
            until its index follows, readers get the folder as it was.
    """

    version: Literal[1] = 1
    origin: Annotated[str, Meta(pattern=r"\A[0-9A-Za-z_-]{1,64}\Z")]
    files: list[IndexedFile] = []
    folders: list[IndexedFolder] = []
    left_out: list[str] = []
    special: list[str] = []
    coming: list[str] = []


class FolderView(msgspec.Struct):
    """What the indexes say about everything below a prefix.

    Attributes:
        files: the versions that belong to the folder.
        named: the names that the indexes account for. Files with other names also belong to the folder.
        missing: the paths of files that were sent and not retracted, but that the node does not know.
        left_out: the paths that a sender could not send.
        special: the paths at which a sender has a link, device, pipe or socket.
        unfinished: the prefixes of folders whose latest send has not ended.
        partial: those of them that have not been sent whole before.
        unreadable: the prefixes of folders with an index that the node cannot read.
        emptied: the prefixes of folders whose latest send had no files, and hides earlier ones.
    """

    version: Literal[1]
    files: list[IndexedFile] = []
    folders: list[IndexedFolder] = []
    named: list[str] = []
    missing: list[str] = []
    left_out: list[str] = []
    special: list[str] = []
    unfinished: list[str] = []
    partial: list[str] = []
    unreadable: list[str] = []
    emptied: list[str] = []


def parse_view(data: bytes, prefix: str) -> FolderView:
    """Decode and check a node's view of a folder. Raises BadIndex."""
    view = decode_limited(data, FolderView)
    check_entries(view.files, view.folders, prefix)
    return view


def parse_index(data: bytes, prefix: str) -> FolderIndex:
    """Decode and check a client's index. Raises BadIndex."""
    index = decode_limited(data, FolderIndex)
    check_index(index, prefix)
    return index


def decode_limited[T](data: bytes, type: type[T]) -> T:
    """Decode JSON within the limits. Counting commas spares millions of objects. Raises BadIndex."""
    if len(data) > INDEX_BYTES_MAX or data.count(b",") > 10 * INDEX_ENTRIES_MAX - 10:
        raise BadIndex(_TOO_MANY)
    try:
        return msgspec.json.decode(data, type=type)
    except (ValueError, RecursionError) as error:
        raise BadIndex(str(error)[:200]) from None


def check_index(index: FolderIndex, prefix: str) -> None:
    """Raise BadIndex if the index breaks a rule."""
    if not prefix.endswith("/"):
        raise BadIndex(f"its prefix {prefix[:80]!r} does not end with a slash")
    check_entries(index.files, index.folders, prefix)
    if max(len(index.left_out), len(index.special)) > INDEX_ENTRIES_MAX:
        raise BadIndex(_TOO_MANY)
    check_paths(index.coming)
    if index.coming and (index.files or index.folders or index.left_out or index.special):
        raise BadIndex("with `coming`, it may have no other entries")


def check_entries(files: list[IndexedFile], folders: list[IndexedFolder], prefix: str) -> None:
    """Raise BadIndex if a path or an id leads out of the folder, or if there are too many."""
    check_paths([file.path for file in files])
    check_paths([folder.path for folder in folders if folder.path])
    for file in files:
        if not is_inside(file.id, prefix):
            raise BadIndex(f"the file {file.id[:80]!r} is outside {prefix[:80]!r}")


def check_paths(paths: Iterable[str]) -> None:
    """Raise BadIndex if a path leads out of the folder, or if there are too many."""
    for count, path in enumerate(paths):
        if count == INDEX_ENTRIES_MAX:
            raise BadIndex(_TOO_MANY)
        if not is_path(path):
            raise BadIndex(f"{path[:80]!r} is not a path inside the folder")


def is_inside(id: str, prefix: str) -> bool:
    return id.startswith(prefix) or id.encode().startswith(prefix.encode()[:KEPT_BYTES])


def is_path(path: str) -> bool:
    return len(path) <= PATH_CHARS_MAX and not _BAD_PATH.search(path)
