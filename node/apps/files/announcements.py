"""Keep the announcement of an unfinished send for as long as any file that it announces.

An announcement is older than its files, and no record can live longer than the cluster's TTL. Without it,
readers would take the files that outlive it for the whole folder. So a node that holds an announcement looks
at it whenever about half of its remaining life has passed, and stores it again if a file would outlive it.

The copy has the same `sent_ms`, so it never displaces a later index. The original is left to expire.

An announcement is not renewed if no node that holds it runs in the hours before it expires.
"""

import math
from random import Random

import trio

from eventbus.log import Logger
from node.apps.files.files import File
from node.apps.files.folders import announced_until
from node.apps.files.indexes import index_files, read_index, write_index
from node.apps.files.snapshots import Lookups, take_snapshot
from node.apps.files.uploads import Uploads
from node.schema.file_error import FileError
from storage import StoreUnreadable

_log = Logger("dayfly.files")

# The pause between rounds. The longest one bounds the harm of a clock that jumps, or of a machine's sleep.
_PAUSE_S_MIN = 1.0
_PAUSE_S_MAX = 60.0

# A failed renewal is tried again, more and more often. This close to the end, a failure counts as final.
_LAST_TRIES_MS = 60_000

_NOT_RENEWED = "cannot keep a folder marked as unfinished; send it again"


class Announcements:
    """Renews announcements. `ttl_ms` is that of the cluster."""

    def __init__(self, uploads: Uploads, lookups: Lookups, ttl_ms: int, rng: Random) -> None:
        self._rng = rng
        self._uploads = uploads
        self._files = uploads.files
        self._lookups = lookups
        self._ttl_ms = ttl_ms

    async def run(self) -> None:
        """Look at each index when it is due, until cancelled."""
        due_ms = dict[str, float]()
        while True:
            due_ms = {
                id: due_ms.get(id) or self._halfway(file, file.record.time_stamp)
                for id, file in self._files.indexes.items()
            }
            for id, time_ms in due_ms.items():
                if time_ms <= self._uploads.wall_ms():
                    due_ms[id] = await self._visit(id)
            await trio.sleep(_PAUSE_S_MIN)
            wait_s = (min(due_ms.values(), default=math.inf) - self._uploads.wall_ms()) / 1000
            if wait_s != math.inf:
                wait_s = min(max(wait_s, 0), _PAUSE_S_MAX)
            with trio.move_on_after(wait_s):
                await self._files.index_added.take()

    def _halfway(self, file: File, since_ms: int) -> float:
        """Return the time of the next visit. It varies, so that usually one node renews for all."""
        share = self._rng.uniform(0.4, 0.5)
        return since_ms + (self._lookups.ends_at(file.record) - since_ms) * share

    async def _visit(self, id: str) -> float:
        """Renew an index if it is an announcement that needs it. Return when to look at it again."""
        await trio.lowlevel.checkpoint()
        file = self._files.get(id)
        if file is None:
            return math.inf
        try:
            if self._files.is_whole(file.manifest.content) and not await self._renew(file):
                return math.inf
        except FileError as error:
            _log.warning(_NOT_RENEWED, folder=file.manifest.message, reason=error.detail)
            if self._lookups.ends_at(file.record) - self._uploads.wall_ms() <= _LAST_TRIES_MS:
                error.note_failure()
        except StoreUnreadable as error:
            _log.warning(_NOT_RENEWED, folder=file.manifest.message, reason=str(error))
        return self._halfway(file, self._uploads.wall_ms())

    async def _renew(self, file: File) -> bool:
        """Store the announcement again if a file outlives it. Return False if it is no announcement."""
        stored = await read_index(self._files, file)
        if not stored.index.coming:
            return False
        needed_ms = announced_until(stored, await take_snapshot(self._lookups, [stored]), self._ttl_ms)
        # Another node may have renewed it already, or the send may have finished.
        own = index_files(self._files, stored.prefix, stored.index.origin)
        ends = [self._lookups.ends_at(each.record) for each in own if each.manifest.message == stored.prefix]
        if file not in own or needed_ms <= max(ends):
            return True
        submission = await write_index(self._uploads, stored, needed_ms, self._ttl_ms)
        if submission.verdict is not None or submission.record is None:
            _log.warning(_NOT_RENEWED, folder=stored.prefix, reason=submission.result.name.lower())
            return True
        copy = self._files.get(submission.record.id)
        if copy is not None:
            self._files.ask_everywhere(copy)
        return True
