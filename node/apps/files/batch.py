"""Store many files with one round of syncs, and files whose bytes the node holds with none.

As in a single upload, a manifest is posted only once its bytes are durable, and a failure leaves nothing
behind. Each file succeeds or fails on its own.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from hashlib import sha256
from pathlib import Path

import trio
from msgspec.structs import replace

from cluster.files.availability import COMPLETE
from node.admission import PostedRecord, Submission
from node.apps.files.copies import Content
from node.apps.files.files import File
from node.apps.files.held import COPY_GONE, HeldBytes
from node.apps.files.uploads import PostedFile, Uploads, check_digest, disk_errors, reads_as_utf8
from node.inputs.media_types import HEAD_BYTES, depends_on_content
from node.schema.file_error import FileError
from storage.files import Blob, Reservation, save_whole
from validator.manifest import Manifest
from validator.series import name_in

# This many records share a commit of the journal. Then other tasks get a turn.
_GROUP_FILES = 250

_NOT_HELD = "this node holds no such bytes in a file that you may read; upload them"


@dataclass(slots=True, eq=False)
class Item:
    """One file of a batch.

    Attributes:
        data: at most one chunk; None if the client relies on bytes that the node holds.
        copy: the local copy that has these bytes already.
        result: None until the file is posted or refused.
        file: once it is posted.
        replaces: the id of the name's previous version, if that has other bytes.
    """

    posted: PostedFile
    size: int
    data: bytes | None
    copy: Content | None = None
    result: Submission | FileError | None = None
    file: File | None = None
    replaces: str = ""

    @property
    def digest(self) -> tuple[int, str]:
        return self.size, self.posted.sha256


class Batch:
    """Stores one batch. `submit` stores the records of some files, and `forward` is then given each."""

    def __init__(
        self,
        uploads: Uploads,
        held: HeldBytes,
        submit: Callable[[Sequence[PostedRecord]], Sequence[Submission | FileError]],
        forward: Callable[[File], None] | None,
    ) -> None:
        self._uploads = uploads
        self._files = uploads.files
        self._copies = uploads.files.copies
        self._held = held
        self._submit = submit
        self._forward = forward
        self._reservation = Reservation()
        self._written: dict[tuple[int, str], Path] = {}  # the new blobs that no record names yet
        self._adopted: dict[tuple[int, str], Content] = {}
        self._heads: dict[tuple[int, str], bytes] = {}

    async def store(self, items: Sequence[Item]) -> None:
        """Set the result of each item. The caller must then wait until the records are durable."""
        await self._uploads.opened.wait()
        try:
            sent = [item for item in items if item.data is not None]
            if sent:
                await self._copies.on_disk(_check_digests, sent)
            await self._find_copies(_open(items))
            await self._write([item for item in _open(sent) if item.copy is None])
            for group in self._groups(_open(items)):
                await self._post(group)
                await trio.lowlevel.checkpoint()
        finally:
            self._copies.blob_store.release(self._reservation)
            for folder in self._written.values():
                self._copies.delete_folder(folder)

    async def _find_copies(self, items: Sequence[Item]) -> None:
        found = self._held.find_all({item.digest for item in items})
        intact = await self._held.verified(found.values())
        # The first bytes can correct a type, as in an upload.
        for item in items:
            copy = found.get(item.digest)
            posted = item.posted
            if (
                copy is None
                or item.data is not None
                or not (posted.charset or depends_on_content(posted.name))
            ):
                continue
            stop = min(item.size, HEAD_BYTES)
            head = await self._copies.read(copy, partial(Blob.read, start=0, stop=stop), 0)
            if head is None:
                intact.discard(copy)
            self._heads[item.digest] = head or b""
        for item in items:
            item.copy = found[item.digest] if found.get(item.digest) in intact else None

    async def _write(self, items: Sequence[Item]) -> None:
        digests = {item.digest for item in items}
        try:
            with disk_errors():
                self._copies.grant(self._reservation, sum(size for size, _ in digests), len(digests))
        except FileError:
            self._reserve_each(items)
        new = {item.digest: item.data or b"" for item in _open(items)}
        if not new:
            return
        try:
            with disk_errors():
                new_folder = self._copies.blob_store.new_folder
                folders = {digest: new_folder(_manifest(*digest).content.hex()) for digest in new}
                await self._copies.on_disk(save_whole, [(folders[key], data) for key, data in new.items()])
        except FileError as error:
            for item in _open(items):
                item.result = error
            return
        self._written = folders
        self._heads |= {digest: data[:HEAD_BYTES] for digest, data in new.items()}
        self._copies.blob_store.count(self._reservation, self._reservation.size, self._reservation.size, 0)

    def _reserve_each(self, items: Sequence[Item]) -> None:
        """Refuse the files that do not fit, each with its own size in the error."""
        reserved: dict[tuple[int, str], Reservation] = {}
        for item in items:
            item.result = self._uploads.check(item.posted, item.size)
            if item.result is None and item.digest not in reserved:
                try:
                    reservation = Reservation()
                    with self._uploads.files.room.taking(item.size):
                        self._copies.grant(reservation, item.size)
                    reserved[item.digest] = reservation
                except FileError as error:
                    item.result = error
        for reservation in reserved.values():
            self._copies.blob_store.release(reservation)
        self._copies.blob_store.count(self._reservation, sum(size for size, _ in reserved), 0, len(reserved))

    def _groups(self, items: Sequence[Item]) -> Iterator[list[Item]]:
        """Yield the files that can be posted at once: a version depends on the one before it."""
        most = _GROUP_FILES
        while items:
            if most > 1 and not self._uploads.has_space_for(most):
                most = 1  # near the limit, each file is checked on its own
            group = dict[str, Item]()
            for item in items[:most]:
                name = name_in(item.posted.id or "", (item.posted.attributes or {}).get("series", ""))
                if name in group:
                    break
                group[name] = item
            yield list(group.values())
            items = items[len(group) :]

    async def _post(self, group: Sequence[Item]) -> None:
        """Post the records and adopt their bytes. No other task runs between these two steps."""
        # The files that had the bytes may have been retracted since they were found.
        usable = set(filter(self._held.is_usable, {item.copy for item in group if item.copy}))
        records = dict[Item, PostedRecord]()
        renewed = list[tuple[Item, File]]()
        for item in group:
            try:
                records[item] = self._record(item, item.copy if item.copy in usable else None)
            except FileError as error:
                item.result = error
        with self._copies.together():
            for item, result in zip(records, self._submit(list(records.values())), strict=True):
                item.result = result
                record = None if isinstance(result, FileError) or result.verdict else result.record
                file = None if record is None else self._files.get(record.id)
                if file is None:
                    continue
                if item.digest in self._written and self._files.is_whole(file.manifest.content):
                    renewed.append((item, file))  # this waits for the disk
                else:
                    await self._adopt(item, file)
        for item, file in renewed:
            await self._adopt(item, file)

    def _record(self, item: Item, copy: Content | None) -> PostedRecord:
        digest = item.digest
        posted = item.posted
        adopted = self._adopted.get(digest)
        if copy is None and adopted is not None and _is_whole(adopted):
            copy = adopted
        if copy is None and digest not in self._written:
            raise FileError("not-held", _NOT_HELD) if item.data is None else FileError("busy", COPY_GONE)
        data = self._heads.get(digest, b"") if item.data is None else item.data
        if posted.charset and reads_as_utf8(data, posted.charset):
            posted = replace(posted, charset="")
        manifest = posted.manifest(_manifest(*digest) if copy is None else copy.manifest, data[:HEAD_BYTES])
        before = self._uploads.newest(posted.id or "") if posted.version else None
        if before is not None and before.manifest.sha256 != manifest.sha256:
            item.replaces = before.record.id
        return self._uploads.record(posted, manifest)

    async def _adopt(self, item: Item, file: File) -> None:
        try:
            content = self._files.content(file)
            folder = self._written.get(item.digest)
            if folder is None:
                self._held.keep(content)
            else:
                with disk_errors():
                    await self._copies.uploaded(content, folder)
                del self._written[item.digest]
                self._adopted[item.digest] = content
                left = self._reservation.size - item.size
                self._copies.blob_store.count(self._reservation, left, left)
        except FileError as error:
            item.result = error
            return
        item.file = file
        if self._forward is not None:
            self._forward(file)


def _open(items: Sequence[Item]) -> list[Item]:
    return [item for item in items if item.result is None]


def _is_whole(copy: Content) -> bool:
    return bool(copy.ids) and copy.availability.state == COMPLETE


def _manifest(size: int, sha256: str) -> Manifest:
    return Manifest("", size, "", sha256)


def _check_digests(items: Sequence[Item]) -> None:
    for item in items:
        try:
            check_digest(item.posted, sha256(item.data or b"").hexdigest())
        except FileError as error:
            item.result = error
