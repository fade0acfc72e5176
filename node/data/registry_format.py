"""The formats of the registry's two files. No I/O.

Both are JSON lines: a header, and then `[key, version, value in base64, crc]` for each entry.

- The *snapshot* has all entries. Release 0.3.0 reads it, and ignores the fields that it does not know. The
  header lists the CRC-32 of each key, so a reader knows which entries a damaged file has lost.
- The *log* has the changes since the snapshot. Its header says how many bytes of it were acknowledged, so a
  cut is told from a torn write. That header keeps its size, and is overwritten in place.

Each header has the fingerprints of the cluster keys, and a CRC of its own. The CRC of a line covers those
fingerprints too. So even without its header, a file brings no entries into another cluster.
"""

import re
import struct
from collections.abc import Sequence
from contextlib import suppress
from hashlib import sha256
from typing import Final, NamedTuple, TypeVar
from zlib import crc32

import msgspec
from msgspec.structs import replace

from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.loss import Loss, key_crc

VERSION: Final = 1

# Matching ignores line ends, so that a damaged one costs no entry.
_ENTRY: Final = rb'(\["(?:[^"\\\n]|\\.){1,1024}",[0-9]{1,19},"[A-Za-z0-9+/=]*")'
_LINE: Final = re.compile(_ENTRY + rb",([0-9]{1,10})\]")
_LINE_WITHOUT_CRC: Final = re.compile(_ENTRY + rb"\]")
_DECODER: Final = msgspec.json.Decoder(RegistryEntry)
# The digits of the log's length and of the header's CRC.
_LOG_DIGITS: Final = 30


class _SnapshotHeader(msgspec.Struct):
    """Release 0.3.0 writes neither `index` nor `crc`."""

    version: int
    sha256: str = ""
    keys: list[str] = []
    index: bytes = b""
    crc: int | None = None


class _LogHeader(msgspec.Struct):
    version: int
    keys: list[str]
    length: int
    crc: int | None = None


_Header = TypeVar("_Header", _SnapshotHeader, _LogHeader)


class Content(NamedTuple):
    """The whole entries of a file, and their cluster keys. `loss` is None if the file is whole."""

    keys: list[str]
    entries: list[RegistryEntry]
    loss: Loss | None = None


def encode_lines(entries: Sequence[RegistryEntry], keys: list[str]) -> bytes:
    seed = _seed(keys)
    # One call for each entry, so that this thread lets the event loop run in between.
    starts = (msgspec.json.encode(entry).removesuffix(b"]") for entry in entries)
    return b"".join([b"%b,%d]\n" % (start, crc32(start, seed)) for start in starts])


def encode_snapshot(entries: Sequence[RegistryEntry], keys: list[str]) -> bytes:
    body = encode_lines(entries, keys)
    index = b"".join([struct.pack(">I", key_crc(entry.key)) for entry in entries])
    return _sealed(_SnapshotHeader(VERSION, sha256(body).hexdigest(), keys, index)) + b"\n" + body


def encode_log_header(keys: list[str], length: int) -> bytes:
    """Return the header for `length` bytes of lines. Its size depends only on the keys."""
    size = len(msgspec.json.encode(_LogHeader(VERSION, keys, 0, 0))) + _LOG_DIGITS
    return _sealed(_LogHeader(VERSION, keys, length)).ljust(size) + b"\n"


def decode_snapshot(data: bytes, own_keys: list[str]) -> Content:
    """Return what is whole in a snapshot. `own_keys` are tried if its header is damaged."""
    first, _, body = data.partition(b"\n")
    header = _parse(first, _SnapshotHeader)
    has_digest = header is not None and header.sha256 == sha256(body).hexdigest()
    if header is not None and first == _sealed(header):
        if has_digest:
            return Content(header.keys, _DECODER.decode_lines(body))
        entries = _whole_lines(body, header.keys)
        listed = {crc for (crc,) in struct.iter_unpack(">I", header.index)}
        return Content(header.keys, entries, Loss(frozenset(listed - {key_crc(e.key) for e in entries})))
    if header is not None and header.crc is None and not _LINE.search(body):
        if has_digest:
            with suppress(ValueError):
                return Content(header.keys, _DECODER.decode_lines(body))
        return Content(header.keys, _unchecked_lines(body), Loss(has_unknown=True))
    content = _without_header(data, header, own_keys)
    if content.entries and body == encode_lines(content.entries, content.keys):
        return content._replace(loss=Loss())  # Only the header is damaged.
    return content


def decode_log(data: bytes, own_keys: list[str]) -> Content:
    """Like `decode_snapshot`, for a log. Whole lines of a write that was not acknowledged count too."""
    first, _, body = data.partition(b"\n")
    header = _parse(first, _LogHeader)
    if header is None or not data.startswith(encode_log_header(header.keys, header.length)):
        return _without_header(data, header, own_keys)
    acknowledged = _whole_lines(body[: header.length], header.keys)
    lines = encode_lines(acknowledged, header.keys)
    is_whole = len(lines) == header.length and body.startswith(lines)
    entries = acknowledged + _whole_lines(body[header.length :], header.keys)
    return Content(header.keys, entries, None if is_whole else Loss(has_unknown=True))


def _parse(line: bytes, kind: type[_Header]) -> _Header | None:
    """Return the header, or None if it is damaged or of a later format."""
    try:
        header = msgspec.json.decode(line, type=kind)
    except (ValueError, RecursionError):
        return None
    return header if header.version == VERSION else None


def _sealed(header: _Header) -> bytes:
    """Return the header with its right CRC."""
    crc = crc32(msgspec.json.encode(replace(header, crc=None)))
    return msgspec.json.encode(replace(header, crc=crc))


def _seed(keys: list[str]) -> int:
    return crc32(" ".join(keys).encode())


def _without_header(data: bytes, header: _Header | None, own_keys: list[str]) -> Content:
    """Return the lines that are whole under the node's keys, or else under those of the damaged header."""
    keys = own_keys
    entries = _whole_lines(data, keys)
    if not entries and header is not None:
        entries = _whole_lines(data, header.keys)
        keys = header.keys if entries else own_keys
    return Content(keys, entries, Loss(has_unknown=True))


def _whole_lines(data: bytes, keys: list[str]) -> list[RegistryEntry]:
    seed = _seed(keys)
    lines = (line for line in _LINE.finditer(data) if int(line[2]) == crc32(line[1], seed))
    return [_DECODER.decode(line[1] + b"]") for line in lines]


def _unchecked_lines(data: bytes) -> list[RegistryEntry]:
    """Return what looks whole in a damaged file of release 0.3.0, whose lines have no CRC.

    Any of them may be wrong. So they get the lowest version, and each peer's copy replaces them.
    """
    entries = []
    for line in _LINE_WITHOUT_CRC.finditer(data):
        with suppress(ValueError):
            entries.append(replace(_DECODER.decode(line[0]), version=0))
    return entries
