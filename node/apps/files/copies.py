"""Decide which files this node keeps a copy of, and move their chunks between the swarm and the disk.

A manifest alone reserves no disk space, because it may be forged: space is reserved only once a peer offers
chunks. Disk I/O runs in threads, and a blob can be evicted or replaced meanwhile, hence the checks of
`content.blob is blob` after an await.
"""

import errno
import math
from collections import deque
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from hashlib import sha256
from pathlib import Path

import trio

from cluster.files.availability import (
    COMPLETE,
    EVERY_CHUNK,
    FETCHING,
    NO_ROOM,
    ON_DEMAND,
    WAITING,
    Availability,
)
from cluster.files.swarm import Swarm
from cluster.protocol.messages import CopyReport
from eventbus import Wakeup
from eventbus.log import Logger
from node.apps.files.kept import Kept
from storage.files import Blob, BlobStore, Damaged, NoSpace, Reservation, save_whole
from storage.system import remove_folder
from validator.manifest import CHUNK_BYTES, Manifest

_log = Logger("dayfly.files")

DISK_THREADS_MAX = 8

# Blobs that are recovered or deleted in one hand-off to a thread.
HAND_OFF_BLOBS = 250


@dataclass(slots=True, eq=False)
class Content:
    """The local state of one `Manifest.content`. Files with identical bytes share it."""

    manifest: Manifest
    availability: Availability
    blob: Blob | None = None
    unwritten: Blob | None = None  # `blob`, as long as it has no folder on the disk
    saving: Blob | None = None  # `blob`, while a batch writes it
    reservation: Reservation = field(default_factory=Reservation)
    ids: set[str] = field(default_factory=set[str])
    error: str = ""  # why it does not fit
    demanded: bool = False  # whether this node has followed the call to fetch the file everywhere
    users: int = 0
    used_s: float = -math.inf
    changed: Wakeup = field(default_factory=Wakeup)


class Copies:
    """All local copies.

    Args:
        keep_all: fetch every file, instead of on demand.
        on_whole: called with content hashes whose copies may have become complete, or stopped being so.
        is_named: whether a record in the journal names this content hash.
        stands_in: whether to fetch files that nobody has asked for, because no node keeps all.
        is_stopping: whether a peer has begun to stop, so that its copies no longer count.

    Attributes:
        kept: the blobs whose records are only in the journal.
        recovering: True while the disk is checked after a restart. Nothing is fetched meanwhile.
    """

    def __init__(
        self,
        blob_store: BlobStore,
        swarm: Swarm,
        on_whole: Callable[[Sequence[bytes]], None],
        *,
        keep_all: bool,
        is_named: Callable[[bytes], bool] = lambda content: False,
        stands_in: Callable[[], bool] = lambda: False,
        is_stopping: Callable[[bytes], bool] = lambda peer: False,
        node_id: bytes = b"",
    ) -> None:
        self.contents: dict[bytes, Content] = {}
        self.blob_store = blob_store
        self.kept = Kept(blob_store, is_named, self.delete_folder)
        self.recovering = True
        self.damaged_total = 0
        self._swarm = swarm
        self._on_whole = on_whole
        self._changed_together: list[bytes] | None = None  # for `on_whole`, inside `together`
        self._keep_all = keep_all
        self._stands_in = stands_in
        self._is_stopping = is_stopping
        self._node_id = node_id
        # Evictable copies with their `used_s`, the newest first. One scan serves many evictions.
        self._spare: list[tuple[float, Content]] = []
        self._threads = trio.CapacityLimiter(DISK_THREADS_MAX)
        self._trash: deque[Callable[[], None]] = deque()
        self._trash_wakeup = Wakeup()

    async def on_disk[*Arguments, Result](
        self, work: Callable[[*Arguments], Result], *arguments: *Arguments
    ) -> Result:
        return await trio.to_thread.run_sync(work, *arguments, limiter=self._threads)

    @contextmanager
    def together(self) -> Generator[None]:
        """Call `on_whole` once for all changes in the body, which must not await."""
        changed = list[bytes]()
        self._changed_together = changed
        try:
            yield
        finally:
            self._changed_together = None
            if changed:
                self._on_whole(changed)

    def _report_change(self, content: Content) -> None:
        if self._changed_together is None:
            self._on_whole((content.availability.content,))
        else:
            self._changed_together.append(content.availability.content)

    # --- files come and go ------------------------------------------------------------------------------

    def add(self, id: str, manifest: Manifest) -> Content:
        key = manifest.content
        if key not in self.contents:
            state = WAITING if self._keep_all else ON_DEMAND
            availability = self._swarm.add(key, manifest.chunks, len(manifest.pages), state, manifest.size)
            self.contents[key] = Content(manifest, availability)
        self.contents[key].ids.add(id)
        return self.contents[key]

    def remove(self, id: str, content: Content) -> None:
        """Unregister a file whose record is gone. Delete the bytes unless the journal still names them."""
        content.ids.remove(id)
        content.changed.notify()
        if not content.ids:
            del self.contents[content.availability.content]
            self._swarm.remove(content.availability)
            if (blob := content.blob) is not None:
                size = content.reservation.size - content.reservation.empty
                if self.kept.is_named(content.availability.content):
                    self.kept.add(content.availability.content, blob.folder, size)
                    content.blob = None
                else:
                    _log.info("deleting a file: its record is gone", path=str(blob.folder), bytes=size)
            self._discard(content)
            self._report_change(content)

    async def uploaded(self, content: Content, folder: Path) -> None:
        """Adopt the finished upload in `folder` as the local copy. Raises OSError."""
        old = content.blob if content.availability.state == COMPLETE else None
        if old is None:
            self._discard(content)
            content.blob = Blob(folder, content.manifest)
            content.blob.mark_fresh()
        else:  # it may have rotted unnoticed. It keeps its path, because a program may be about to open it
            content.users += 1
            try:
                with trio.CancelScope(shield=True):
                    await self.on_disk(old.renew, folder)
            finally:
                content.users -= 1
            self.delete_folder(folder)
        if content.ids:
            self._swarm.uploaded(content.availability)
            self._changed(content)

    async def revive(self, keys: Sequence[bytes]) -> None:
        """Put the kept bytes of files back into use, if their records are loaded."""
        for start in range(0, len(keys), HAND_OFF_BLOBS):
            while found := self._kept_blobs(keys[start : start + HAND_OFF_BLOBS]):
                held = await self.on_disk(_each, Blob.recover, [blob for _, blob in found])
                for (content, blob), bits in zip(found, held, strict=True):
                    if content.ids and self.kept.take(content.availability.content, blob.folder):
                        await self._adopt(content, blob, bits)

    def _kept_blobs(self, keys: Sequence[bytes]) -> list[tuple[Content, Blob]]:
        found = list[tuple[Content, Blob]]()
        for key in keys:
            content = self.contents.get(key)
            folder = self.kept.first(key)
            if content is not None and folder is not None:
                found.append((content, Blob(folder, content.manifest)))
        return found

    async def _adopt(self, content: Content, blob: Blob, bits: int | None) -> None:
        if not content.ids or content.availability.state == COMPLETE:
            self.delete(blob.remove)
            return
        self._discard(content)
        content.blob = blob
        # This may be the only copy, so the node keeps it, even if it had fetched it on demand.
        state, bits = (COMPLETE, EVERY_CHUNK) if bits is None else (FETCHING, bits)
        self._swarm.hold(content.availability, state, bits, keeps=True)
        self._changed(content)
        await self._finish(content)

    def delete(self, remove: Callable[[], None]) -> None:
        """Queue a blocking deletion for `sweep`."""
        self._trash.append(remove)
        self._trash_wakeup.notify()

    def delete_folder(self, folder: Path) -> None:
        self.delete(partial(remove_folder, folder))

    async def sweep(self) -> None:
        """Run the queued deletions until cancelled."""
        while True:
            while self._trash:
                removals = [self._trash.popleft() for _ in range(min(len(self._trash), HAND_OFF_BLOBS))]
                await self.on_disk(_each, lambda remove: remove(), removals)
            await self._trash_wakeup.wait()

    # --- space ------------------------------------------------------------------------------------------

    def fetch(self, content: Content) -> None:
        """Start fetching, if the file has a source and fits."""
        availability = content.availability
        if availability.state in (FETCHING, COMPLETE) or self.recovering or not content.ids:
            return
        if not self._swarm.has_source(availability):
            return
        if availability.content in self.kept:  # `revive` is about to find it on the disk
            return
        try:
            self.grant(content.reservation, content.manifest.size)
            if content.blob is None:
                content.blob = self._new_blob(content)
                content.unwritten = content.blob
        except (NoSpace, OSError) as error:
            self._no_space(content, error)
        else:
            content.error, content.used_s = "", trio.current_time()
            self._hold(content, FETCHING, availability.bits)

    def _new_blob(self, content: Content) -> Blob:
        return Blob(self.blob_store.new_folder(content.availability.content.hex()), content.manifest)

    def grant(self, reservation: Reservation, size: int, blobs: int = 1) -> None:
        """Resize a reservation, evicting on-demand copies, least recently used first. Raises NoSpace."""
        # What an eviction frees on the disk is an upper bound, so measure again after each round.
        while not self._keep_all and max(lack := self.blob_store.excess(size - reservation.size, blobs)) > 0:
            if not self._evict(*lack, reservation):
                spare = [(c.used_s, c) for c in self.contents.values() if self._can_go(c)]
                self._spare = sorted(spare, key=lambda entry: entry[0], reverse=True)
                if not self._evict(*lack, reservation):
                    break
        try:
            self.blob_store.grant(reservation, size, blobs)
        except NoSpace as error:
            if not self.kept.size:
                raise
            raise NoSpace(
                f"{error}; {self.kept.size} bytes are kept for records that are only in the journal"
            ) from None

    def _evict(self, over_quota: int, over_disk: int, but: Reservation) -> bool:
        """Free that many bytes from the end of `_spare`, or nothing if it has too few.

        If the disk lacks room, this blocks until they are deleted, because the disk counts them until then.
        """
        chosen: list[Content] = []
        at_once, overhead = over_disk > 0, self.blob_store.blob_overhead
        while max(over_quota, over_disk) > 0 and self._spare:
            used_s, content = self._spare.pop()
            if content.used_s == used_s and content.reservation is not but and self._can_go(content):
                chosen.append(content)
                over_quota -= content.reservation.size
                over_disk -= content.reservation.size + overhead
        is_enough = max(over_quota, over_disk) <= 0
        for content in chosen if is_enough else ():
            if at_once and content.blob is not None:
                content.blob.remove()
            self._discard(content)
            self._hold(content, ON_DEMAND, 0)
        return is_enough

    def _can_go(self, content: Content) -> bool:
        """A copy is evictable if nobody needs it and another node keeps the file.

        Of the nodes that stand in, only one must stay with a file. All agree on it by a hash, so they cannot
        evict the last copies at the same time. A part of a file that nobody can complete may go too.
        """
        availability = content.availability
        if (
            content.blob is None
            or content.users
            or availability.keeps
            or self._swarm.must_carry(availability)
        ):
            return False
        holders = self._holders(availability)
        if any(other.keeps for other in holders):
            return True
        if not self._stands_in():
            return False
        if availability.state != COMPLETE:
            return bool(holders or availability.lost)
        own = sha256(availability.content + self._node_id).digest()
        return any(sha256(availability.content + other.node).digest() < own for other in holders)

    def _holders(self, availability: Availability) -> list[CopyReport]:
        others = (*map(availability.report, availability.peers), *self._swarm.far(availability))
        return [other for other in others if other.state == COMPLETE and not self._is_stopping(other.node)]

    def _is_left_behind(self, availability: Availability) -> bool:
        """Return whether only stopping peers hold the file. This node may have fetched and evicted it."""
        is_offered = availability.everywhere and any(map(self._is_stopping, availability.peers))
        return is_offered and not self._holders(availability)

    async def retry(self) -> int | None:
        """Retry the files that did not fit. Return the size of the smallest that still does not, if any."""
        too_large = math.inf  # no file of this size or more gets a reservation in this round
        left_out = [c for c in self.contents.values() if c.availability.state == NO_ROOM]
        for content in left_out:
            if content.blob is None and content.manifest.size >= too_large:
                continue
            if self._keep_all or content.blob is not None or self._swarm.must_carry(content.availability):
                self.fetch(content)
                if content.blob is None and self._swarm.has_source(content.availability):
                    too_large = content.manifest.size
                await self._finish(content)
                await trio.lowlevel.checkpoint()
        sizes = (c.manifest.size for c in left_out if c.ids and c.availability.state == NO_ROOM)
        return min(sizes, default=None)

    async def fetch_spares(self) -> None:
        """If this node stands in, fetch the files that it has left out so far."""
        if not self._stands_in():
            return
        too_large = math.inf
        for content in [c for c in self.contents.values() if c.availability.state == ON_DEMAND]:
            if content.manifest.size < too_large and self._swarm.has_source(content.availability):
                if not self._fetch_spare(content):
                    too_large = content.manifest.size
                await trio.lowlevel.checkpoint()

    def _fetch_spare(self, content: Content) -> bool:
        """Fetch a file that nobody has asked for. It evicts no other, or the two would take turns."""
        if fits := self.blob_store.can_spare(content.manifest.size):
            self.fetch(content)
        return fits

    # --- for the data connections -----------------------------------------------------------------------

    def heard(self, content: bytes) -> None:
        """A peer offers chunks of this file: fetch it if it is wanted, and wake readers."""
        known = self.contents.get(content)
        if known is None or self.recovering or not self._swarm.has_source(known.availability):
            return
        if known.availability.state == WAITING or (known.availability.everywhere and not known.demanded):
            known.demanded = True
            self.fetch(known)
        elif known.availability.state == ON_DEMAND and (
            self._swarm.must_carry(known.availability) or self._is_left_behind(known.availability)
        ):
            self.fetch(known)
        elif known.availability.state == ON_DEMAND and self._stands_in():
            self._fetch_spare(known)
        known.changed.notify()

    async def read_chunk(self, content: bytes, number: int) -> bytes | None:
        """Read a chunk and check it. Return None if this node no longer has it."""
        return await self.read(self.contents[content], lambda blob: blob.read_for_peer(number), number)

    async def read(self, content: Content, read: Callable[[Blob], bytes], number: int) -> bytes | None:
        """Run `read` on chunk `number` in a thread. Return None if it fails; a damaged chunk is fetched
        again.
        """
        blob = content.blob
        try:
            return None if blob is None else await self.on_disk(read, blob)
        except (Damaged, OSError) as error:
            self._unreadable(content, blob, number, error)
        return None

    async def read_small(self, contents: Sequence[bytes]) -> list[bytes | None]:
        """Like `read_chunk`, for the only chunks of many files."""
        known = [self.contents[key] for key in contents]
        blobs = [content.blob for content in known]
        found = await self.on_disk(_each, _only_chunk, blobs)
        for content, blob, data in zip(known, blobs, found, strict=True):
            if isinstance(data, Damaged | OSError):
                self._unreadable(content, blob, 0, data)
        return [data if isinstance(data, bytes) else None for data in found]

    def _unreadable(self, content: Content, blob: Blob | None, number: int, error: Damaged | OSError) -> None:
        if isinstance(error, Damaged):
            self._damaged(content, blob, error.number)
        elif error.errno == errno.EIO:  # other errors pass, such as too many open files
            self._damaged(content, blob, number)

    async def write_small(self, files: Sequence[tuple[bytes, bytes]]) -> bool:
        """Store (content, data) of one-chunk files with one round of syncs, and only then announce them.
        Return False if any does not match its hash.
        """
        are_right = True
        new = list[tuple[Content, Blob, bytes]]()
        begun = list[tuple[bytes, bytes]]()
        for key, data in files:
            content = self.contents.get(key)
            if content is None or content.blob is None:
                continue
            # A damaged copy is mended in its place.
            if content.blob is not content.unwritten or content.saving:
                begun.append((key, data))
            elif len(data) == content.manifest.size and sha256(data).hexdigest() == content.manifest.sha256:
                new.append((content, content.blob, data))
            else:
                are_right = False
        if new:
            await self._save(new)
        return all([are_right, *[await self.write_chunk(key, 0, data) for key, data in begun]])

    async def _save(self, files: list[tuple[Content, Blob, bytes]]) -> None:
        for content, blob, _ in files:
            content.saving = blob
        try:
            await self.on_disk(save_whole, [(blob.folder, data) for _, blob, data in files])
        except OSError as error:
            for content, blob, _ in files:
                if content.blob is blob and content.availability.state == FETCHING:
                    self._no_space(content, error)
            return
        finally:
            for content, _, _ in files:
                content.saving = None
        with self.together():
            for content, blob, _ in files:
                if content.blob is blob:
                    content.unwritten = None
                    content.error = ""
                    self._hold(content, COMPLETE, EVERY_CHUNK)
                else:
                    self.delete(blob.remove)

    async def write_chunk(self, content: bytes, number: int, data: bytes) -> bool:
        """Store a chunk that a peer has sent. Return False if it does not match its hash."""
        known = self.contents.get(content)
        if known is None or (blob := known.blob) is None or known.availability.bits >> number & 1:
            return True
        if number >= known.availability.chunks + known.availability.pages:
            return False
        if blob is known.saving:  # two peers have answered, and only one thread may write to a folder
            blob = self._new_blob(known)
            known.blob = blob
        known.unwritten = None
        try:
            is_right = await self.on_disk(blob.write_chunk, number, data)
        except Damaged as damaged:
            self._damaged(known, blob, damaged.number)
        except OSError as error:
            if known.blob is blob and known.availability.state == FETCHING:
                self._no_space(known, error)
        else:
            if is_right and known.blob is blob:
                self._swarm.gained(known.availability, number)
                self._count(known)
                with trio.CancelScope(shield=True):  # the connection may end just now
                    await self._finish(known)
            return is_right
        return True

    async def _finish(self, content: Content) -> None:
        """Once all chunks have arrived, sync the blob and announce it as complete."""
        blob, availability = content.blob, content.availability
        if blob is None or availability.state != FETCHING or availability.missing:
            return
        try:
            await self.on_disk(blob.finish)
        except OSError as error:
            if content.blob is blob and availability.state == FETCHING:
                self._no_space(content, error)
        else:
            if content.blob is blob and not availability.missing:
                self._hold(content, COMPLETE, EVERY_CHUNK)

    def _damaged(self, content: Content, blob: Blob | None, number: int) -> None:
        if content.blob is blob and content.availability.bits >> number & 1:
            if content.availability.state == COMPLETE:
                _log.warning(
                    "a file is damaged on the disk; fetching it again", sha256=content.manifest.sha256
                )
            self.damaged_total += 1
            self._swarm.damaged(content.availability, number)
            self._changed(content)

    def _no_space(self, content: Content, error: NoSpace | OSError) -> None:
        content.error = space_error(error)
        if content.availability.state != NO_ROOM:
            _log.warning("cannot keep a file", sha256=content.manifest.sha256, reason=content.error)
            self._hold(content, NO_ROOM, content.availability.bits)
        if content.blob is None:
            self.blob_store.release(content.reservation)

    def _hold(self, content: Content, state: str, bits: int) -> None:
        availability = content.availability
        is_news = COMPLETE in (availability.state, state)
        self._swarm.hold(availability, state, bits, keeps=self._keep_all or availability.keeps)
        (self._changed if is_news else self._count)(content)

    def _changed(self, content: Content) -> None:
        self._count(content)
        self._report_change(content)

    def _count(self, content: Content) -> None:
        if content.blob is not None:
            written = content.availability.count(content.availability.bits) * CHUNK_BYTES
            self.blob_store.count(content.reservation, content.manifest.size, written)
        content.changed.notify()

    def _discard(self, content: Content) -> None:
        if content.blob is not None and content.blob is not content.unwritten:
            self.delete(content.blob.remove)
        content.blob = content.unwritten = None
        self.blob_store.release(content.reservation)


def _each[Item, Result](work: Callable[[Item], Result], items: Sequence[Item]) -> list[Result]:
    return [work(item) for item in items]


def _only_chunk(blob: Blob | None) -> bytes | Damaged | OSError | None:
    try:
        return None if blob is None else blob.read_chunk(0)
    except (Damaged, OSError) as error:
        return error


def space_error(error: NoSpace | OSError) -> str:
    return str(error) if isinstance(error, NoSpace) else f"cannot write to the disk: {error.strerror}"
