"""The manifest: the text of a record that describes a file.

A file is cut into chunks of 1 MiB. A page is the list of the SHA-256 hashes of 32,768 chunks. The manifest
holds only the hash of each page, so it stays small and every chunk can still be verified.

Pages are transferred like chunks and numbered after them: with chunks 0 to 9, the page is number 10.
"""

import hashlib
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from validator.record import Record

# The `type` attribute that marks a record as a manifest.
FILE_TYPE: Final = "application/vnd.dayfly.file+json"

# Smaller chunks need more requests. With larger ones, a node waits longer before it can pass anything on.
CHUNK_BYTES: Final = 1024 * 1024
HASH_BYTES: Final = 32
PAGE_CHUNKS: Final = CHUNK_BYTES // HASH_BYTES

# Peers exchange bitfields of one bit per chunk: 128 KiB at this size.
FILE_BYTES_MAX: Final = 1024**4

# Longer texts are not parsed. The manifest of the largest file needs a third of this.
MANIFEST_CHARS_MAX: Final = 8 * 1024

# For `message`, written as JSON. It leaves room for the longest name and type, and a file of 64 GiB.
MESSAGE_CHARS_MAX: Final = 7_000

# In UTF-8; the limit of most file systems.
FILE_NAME_BYTES_MAX: Final = 255

MEDIA_TYPE: Final = r"[a-z0-9.+_-]{1,64}/[a-z0-9.+_-]{1,128}"

CHARSET: Final = r"[a-z0-9._+-]{1,40}"

# The permission bits that travel: never set-user-id, set-group-id or the sticky bit.
MODE_BITS: Final = 0o777

# Nanoseconds up to this time, in the year 2255, fit into 64 bits.
MTIME_MS_MAX: Final = 9 * 10**12

_Hash = Annotated[str, Meta(pattern=r"\A[0-9a-f]{64}\Z")]


class Manifest(msgspec.Struct, frozen=True, omit_defaults=True):
    """The description of a file, which is the text of its record.

    `sha256` is the hash of the whole file. `pages` has the hash of each page; a one-chunk file has none.

    `charset` is set only for text that is not UTF-8. `message` is a text that was posted with the file, and
    `markdown` its format. `mode` and `mtime_ms` are the permission bits and the time of the last change at
    the sender. Nodes that do not know these fields ignore them.
    """

    name: Annotated[str, Meta(pattern=r"\A[^\x00-\x1f\x7f-\x9f]+\Z", max_length=FILE_NAME_BYTES_MAX)]
    size: Annotated[int, Meta(ge=0, le=FILE_BYTES_MAX)]
    type: Annotated[str, Meta(pattern=rf"\A{MEDIA_TYPE}\Z")]
    sha256: _Hash
    pages: tuple[_Hash, ...] = ()
    charset: Annotated[str, Meta(pattern=rf"\A({CHARSET})?\Z")] = ""
    message: str = ""
    markdown: bool = False
    mode: Annotated[int, Meta(ge=0, le=MODE_BITS)] | None = None
    mtime_ms: Annotated[int, Meta(ge=-MTIME_MS_MAX, le=MTIME_MS_MAX)] | None = None

    @property
    def content_type(self) -> str:
        return f"{self.type}; charset={self.charset}" if self.charset else self.type

    @property
    def chunks(self) -> int:
        """An empty file has one empty chunk."""
        return max(-(-self.size // CHUNK_BYTES), 1)

    # Any client can post a manifest with the `sha256` of a real file and false pages. If nodes knew the bytes
    # by `sha256` alone, that manifest would block the real file.
    @property
    def content(self) -> bytes:
        """The content address by which nodes request the file; equal for equal bytes."""
        return hashlib.sha256(" ".join(("file", str(self.size), self.sha256, *self.pages)).encode()).digest()

    def text(self) -> str:
        return msgspec.json.encode(self).decode()


_DECODER: Final = msgspec.json.Decoder(Manifest)


def _decode(text: str) -> Manifest:
    """Decode a manifest.

    An invalid mode or time is dropped, because nodes that do not know these fields see a file.
    """
    try:
        return _DECODER.decode(text)
    except msgspec.ValidationError:
        fields = msgspec.json.decode(text, type=dict[str, msgspec.Raw])
        known = {name: value for name, value in fields.items() if name not in ("mode", "mtime_ms")}
        return _DECODER.decode(msgspec.json.encode(known))


def parse_manifest(text: str) -> Manifest | None:
    if len(text) > MANIFEST_CHARS_MAX:
        return None
    try:
        manifest = _decode(text)
    except ValueError, RecursionError:
        return None
    pages = 0 if manifest.chunks == 1 else -(-manifest.chunks // PAGE_CHUNKS)
    return manifest if len(manifest.pages) == pages else None


def manifest_of(record: Record) -> Manifest | None:
    is_marked = FILE_TYPE in record.label and record.attributes.get("type") == FILE_TYPE
    return parse_manifest(record.raw) if is_marked else None


class FileHasher:
    """Computes a manifest incrementally. Without `paged` it hashes only the whole, and gives no pages."""

    def __init__(self, *, paged: bool = True) -> None:
        self.size = 0
        self._paged = paged
        self._whole = hashlib.sha256()
        self._chunk = hashlib.sha256()
        self._hashes = bytearray()

    def update(self, data: bytes) -> None:
        self._whole.update(data)
        if not self._paged:
            self.size += len(data)
            return
        rest = memoryview(data)
        while part := rest[: CHUNK_BYTES - self.size % CHUNK_BYTES]:
            self._chunk.update(part)
            self.size += len(part)
            rest = rest[len(part) :]
            if self.size % CHUNK_BYTES == 0:
                self._hashes += self._chunk.digest()
                self._chunk = hashlib.sha256()

    def pages(self) -> list[bytes]:
        """Return the pages of the bytes so far. A one-chunk file has none."""
        if self.size <= CHUNK_BYTES or not self._paged:
            return []
        hashes = bytes(self._hashes) + (self._chunk.digest() if self.size % CHUNK_BYTES else b"")
        return [hashes[start : start + CHUNK_BYTES] for start in range(0, len(hashes), CHUNK_BYTES)]

    def manifest(self, name: str, type: str) -> Manifest:
        pages = tuple(hashlib.sha256(page).hexdigest() for page in self.pages())
        return Manifest(name, self.size, type, self._whole.hexdigest(), pages)
