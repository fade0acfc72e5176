"""Files of at most one chunk are read whole, and travel in batches."""

import hashlib
import os
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from dayfly.cli.folders.walk import read_small, stamp
from dayfly.client import FileView, NodeRefused
from dayfly.client.files.batches import post_batch
from dayfly.client.files.upload import as_uploaded
from dayfly.client.local_file import BadFile, checked_type, mode_and_time
from dayfly.client.transfer import FileTransfer
from node.inputs.media_types import HEAD_BYTES, type_by_content
from node.schema.files import BatchFile, BatchRow
from node.schema.reach import Reach
from validator.manifest import CHUNK_BYTES, Manifest

CHANGED = "it changed while it was read; send the folder again"

# Well below the node's limits, so that peers fetch one batch while the next is uploaded.
_GROUP_FILES = 250
_GROUP_BYTES = 4 * CHUNK_BYTES


class SmallFile(NamedTuple):
    """A file of a batch. `line` has `held` set, and `source` is the path on the disk."""

    line: BatchFile
    source: str


def hash_small(source: str, name: str, type: str | None) -> Manifest:
    """Read a file of at most one chunk, and return its manifest. Raises OSError and BadOption."""
    type = checked_type(name, type)
    data, status = read_small(source, CHUNK_BYTES)
    if not len(data) == status.st_size <= CHUNK_BYTES or stamp(os.lstat(source))[1:3] != stamp(status)[1:3]:
        raise BadFile(CHANGED)
    type = type_by_content(name, type, data[:HEAD_BYTES])
    mode, mtime_ms = mode_and_time(status)
    return Manifest(name, len(data), type, hashlib.sha256(data).hexdigest(), mode=mode, mtime_ms=mtime_ms)


def travels_in_batch(manifest: Manifest) -> bool:
    """Return whether a file is small and no video. A batch's answer does not say where one is encoded."""
    return manifest.size <= CHUNK_BYTES and not manifest.type.startswith("video/")


def groups_of(manifests: Mapping[str, Manifest]) -> Iterator[list[str]]:
    """Yield the names for each batch, and each other name alone."""
    group = list[str]()
    size = 0
    for name, manifest in manifests.items():
        if not travels_in_batch(manifest):
            yield [name]
            continue
        if len(group) == _GROUP_FILES or size + manifest.size > _GROUP_BYTES:
            yield group
            group = []
            size = 0
        group.append(name)
        size += manifest.size
    if group:
        yield group


def store_small(
    transfer: FileTransfer, files: Sequence[SmallFile], query: Mapping[str, str], may_be_held: bool
) -> dict[str, FileView | Exception]:
    """Post the records of those whose bytes the node holds, and upload the others. The result is by name."""
    results = dict[str, FileView | Exception]()

    def post(batch: Sequence[tuple[BatchFile, bytes]]) -> None:
        view = transfer.retry(lambda: post_batch(transfer, batch, query))
        for (line, _), row in zip(batch, view.files, strict=True):
            if row.status < 300:
                results[line.id] = as_uploaded(_view(line, row, view.reach), transfer)
            elif row.code != "not-held" or not line.held:
                results[line.id] = NodeRefused(row.status, row.code, row.detail)

    if may_be_held:
        post([(file.line, b"") for file in files])
    batch = list[tuple[BatchFile, bytes]]()
    for line, source in files:
        if line.id not in results:
            try:
                data, _ = read_small(source, line.size)
            except OSError as error:
                results[line.id] = error
                continue
            if len(data) == line.size:  # the node compares the hash
                batch.append((replace(line, held=False), data))
            else:
                results[line.id] = BadFile(CHANGED)
    if batch:
        post(batch)
    return results


def _view(line: BatchFile, row: BatchRow, least: Reach | None) -> FileView:
    return FileView(
        *(row.id, line.name, line.size, line.type, line.sha256, row.time_stamp, row.expires_at, 1, 1),
        reach=least and replace(least, ok=row.nodes),
        warning=row.warning,
        mode=line.mode,
        mtime_ms=line.mtime_ms,
    )
