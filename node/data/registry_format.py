"""The formats of the registry's two files. No I/O.

Both are JSON lines: a header, and then `[key, version, value in base64, crc]` for each entry.

- The *snapshot* has all entries. The header lists the `Mark` of each entry, so a reader knows what a damaged
  file has lost.
- The *log* has the changes since the snapshot. Its header says how many bytes of it were acknowledged, so a
  cut is told from a torn write. That header keeps its size, and is overwritten in place.

Before its CRC, a line of the log has the mark of the line before it, and the header has that of the last
line. So a reader knows the last entry of each gap. That stands for the gap, because a peer that has got a
change from this node has also got the earlier ones.

Each header has the fingerprints of the cluster keys, and a CRC of its own. The CRC of a line covers those
fingerprints too. So even without its header, a file brings no entries into another cluster.
"""

import re
import struct
from base64 import b64decode
from collections.abc import Sequence
from contextlib import suppress
from hashlib import sha256
from typing import Final, NamedTuple
from zlib import crc32

import msgspec
from msgspec.structs import replace

from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.loss import Loss, Mark, mark_of

VERSION: Final = 1

_MARK: Final = struct.Struct(">IQ")
# Stands for the line before the first one of a log.
NO_MARK: Final = Mark(0, 0)

# Matching ignores line ends, so that a damaged one costs no entry.
_ENTRY: Final = rb'\["(?:[^"\\\n]|\\.){1,1024}",[0-9]{1,19},"[A-Za-z0-9+/=]*"'
_PREVIOUS: Final = rb'(?:,"(?P<previous>[A-Za-z0-9+/]{16})")?'
_LINE: Final = re.compile(rb"(?P<start>" + _ENTRY + _PREVIOUS + rb"),(?P<crc>[0-9]{1,10})\]")
_LINE_WITHOUT_CRC: Final = re.compile(_ENTRY + rb"\]")
_DECODER: Final = msgspec.json.Decoder(RegistryEntry)
# The digits of the log's length and of the header's CRC.
_LOG_DIGITS: Final = 30


class _SnapshotHeader(msgspec.Struct):
    """A file of 0.3.0 has neither `marks` nor `crc`."""

    version: int
    sha256: str = ""
    keys: list[str] = []
    marks: bytes = b""
    crc: int | None = None


class _LogHeader(msgspec.Struct):
    version: int
    keys: list[str]
    length: int
    last: bytes
    crc: int | None = None


class Content(NamedTuple):
    """The whole entries of a file, and their cluster keys. `loss` is None if the file is whole."""

    keys: list[str]
    entries: list[RegistryEntry]
    loss: Loss | None = None


def encode_snapshot(entries: Sequence[RegistryEntry], keys: list[str]) -> bytes:
    body = _snapshot_lines(entries, keys)
    marks = b"".join([_MARK.pack(*mark_of(entry)) for entry in entries])
    return _sealed(_SnapshotHeader(VERSION, sha256(body).hexdigest(), keys, marks)) + b"\n" + body


def encode_log_lines(entries: Sequence[RegistryEntry], keys: list[str], previous: Mark) -> bytes:
    """Return the lines that follow the one with the mark `previous`."""
    seed = _seed(keys)
    lines = []
    for entry in entries:
        lines.append(_line((entry.key, entry.version, entry.value, _MARK.pack(*previous)), seed))
        previous = mark_of(entry)
    return b"".join(lines)


def encode_log_header(keys: list[str], length: int, last: Mark) -> bytes:
    """Return the header for `length` bytes of lines. Its size depends only on the keys."""
    header = _LogHeader(VERSION, keys, length, _MARK.pack(*last))
    size = len(msgspec.json.encode(replace(header, length=0, crc=0))) + _LOG_DIGITS
    return _sealed(header).ljust(size) + b"\n"


def decode_snapshot(data: bytes, own_keys: list[str]) -> Content:
    """Return what is whole in a snapshot. `own_keys` are tried if its header is damaged."""
    first, _, body = data.partition(b"\n")
    header = _parse(first, _SnapshotHeader)
    if header is not None:
        is_sealed = first == _sealed(header)
        is_of_earlier_release = header.crc is None and not _LINE.search(body)
        if (is_sealed or is_of_earlier_release) and header.sha256 == sha256(body).hexdigest():
            with suppress(ValueError):
                return Content(header.keys, _DECODER.decode_lines(body))
        if is_sealed:
            entries = _whole_entries(body, header.keys)
            return Content(header.keys, entries, _loss_of(header.marks, entries))
        if is_of_earlier_release:
            return Content(header.keys, _unchecked_entries(body), Loss(has_unknown=True))
    content = _without_header(data, header, own_keys)
    if content.entries and body == _snapshot_lines(content.entries, content.keys):
        return content._replace(loss=Loss())  # Only the header is damaged.
    return content


def decode_log(data: bytes, own_keys: list[str]) -> Content:
    """Like `decode_snapshot`, for a log. Whole lines of a write that was not acknowledged count too."""
    first, _, body = data.partition(b"\n")
    header = _parse(first, _LogHeader)
    if header is None or len(header.last) != _MARK.size:
        return _without_header(data, header, own_keys)
    if not data.startswith(encode_log_header(header.keys, header.length, Mark(*_MARK.unpack(header.last)))):
        return _without_header(data, header, own_keys)
    entries = _whole_entries(body, header.keys)
    acknowledged = body[: header.length]
    lines = _whole_lines(acknowledged, header.keys)
    if len(acknowledged) == header.length and acknowledged == b"".join(line[0] + b"\n" for line in lines):
        return Content(header.keys, entries)
    marks = header.last + b"".join(b64decode(line["previous"] or b"") for line in lines)
    return Content(header.keys, entries, _loss_of(marks, entries))


def _line(fields: object, seed: int) -> bytes:
    """Return a JSON array with its CRC as a further item."""
    start = msgspec.json.encode(fields).removesuffix(b"]")
    return b"%b,%d]\n" % (start, crc32(start, seed))


def _snapshot_lines(entries: Sequence[RegistryEntry], keys: list[str]) -> bytes:
    seed = _seed(keys)
    # One call for each entry, so that this thread lets the event loop run in between.
    return b"".join([_line(entry, seed) for entry in entries])


def _loss_of(marks: bytes, whole: list[RegistryEntry]) -> Loss:
    """Return the loss of a file that should have the entries with these packed marks."""
    listed = frozenset(Mark(*fields) for fields in _MARK.iter_unpack(marks))
    return Loss(listed - {NO_MARK, *map(mark_of, whole)})


def _parse[Header: (_SnapshotHeader, _LogHeader)](line: bytes, kind: type[Header]) -> Header | None:
    """Return the header, or None if it is damaged or of a later format."""
    try:
        header = msgspec.json.decode(line, type=kind)
    except ValueError, RecursionError:
        return None
    return header if header.version == VERSION else None


def _sealed[Header: (_SnapshotHeader, _LogHeader)](header: Header) -> bytes:
    """Return the header with its right CRC."""
    crc = crc32(msgspec.json.encode(replace(header, crc=None)))
    return msgspec.json.encode(replace(header, crc=crc))


def _seed(keys: list[str]) -> int:
    return crc32(" ".join(keys).encode())


def _without_header[Header: (_SnapshotHeader, _LogHeader)](
    data: bytes, header: Header | None, own_keys: list[str]
) -> Content:
    """Return the lines that are whole under the node's keys, or else under those of the damaged header."""
    keys = own_keys
    entries = _whole_entries(data, keys)
    if not entries and header is not None:
        entries = _whole_entries(data, header.keys)
        keys = header.keys if entries else own_keys
    return Content(keys, entries, Loss(has_unknown=True))


def _whole_lines(data: bytes, keys: list[str]) -> list[re.Match[bytes]]:
    seed = _seed(keys)
    return [line for line in _LINE.finditer(data) if int(line["crc"]) == crc32(line["start"], seed)]


def _whole_entries(data: bytes, keys: list[str]) -> list[RegistryEntry]:
    entries = []
    for line in _whole_lines(data, keys):
        with suppress(ValueError):  # An entry beyond this release's limits must not stop the start.
            entries.append(_DECODER.decode(line[0]))
    return entries


def _unchecked_entries(data: bytes) -> list[RegistryEntry]:
    """Return what looks whole in a damaged file of release 0.3.0, whose lines have no CRC.

    Any of them may be wrong. So they get the lowest version, and each peer's copy replaces them.
    """
    entries = []
    for line in _LINE_WITHOUT_CRC.finditer(data):
        with suppress(ValueError):
            entries.append(replace(_DECODER.decode(line[0]), version=0))
    return entries
