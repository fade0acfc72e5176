"""One queue per target, so that a slow one delays no other. Bytes are read from disk as they are sent."""

import os
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import structlog
import trio
from cachetools import FIFOCache

from eventbus import Wakeup
from node.files.files import FILES_MAX, File, Files
from node.files.targets.outgoing import OutgoingFile, TargetError
from node.files.views import TargetView
from node.settings.targets import BUCKET_OPTIONS, Target
from storage.system import open_file

TARGET_QUEUE_MAX = 1000

# Lets an unfinished multipart upload abort at shutdown.
_STOP_S = 1.0

_log = structlog.get_logger("dayfly.files")


class Targets:
    def __init__(self, targets: Sequence[Target], files: Files) -> None:
        self._queues = [_Queue(target, files) for target in targets]

    def add(self, file: File) -> None:
        """Queue a file for each target, unless it is queued or was sent there."""
        for queue in self._queues:
            queue.add(file)

    def results(self, file: File) -> list[TargetView]:
        """Return the file's status at each target. Empty if it was not queued."""
        return [result for queue in self._queues if (result := queue.results.get(file.record.key))]

    def latest(self) -> list[TargetView]:
        """Return each target's latest result."""
        return [queue.latest for queue in self._queues]

    async def wait(self, files: Sequence[File]) -> list[TargetView]:
        """Wait until these files are sent. Return for each target success, or its first failure."""
        before = [(queue, queue.timeouts) for queue in self._queues]
        return [result for queue, timeouts in before if (result := await queue.wait(files, timeouts))]

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            for queue in self._queues:
                nursery.start_soon(queue.run)


class _Queue:
    def __init__(self, target: Target, files: Files) -> None:
        self.results: FIFOCache[bytes, TargetView] = FIFOCache(FILES_MAX)
        self.latest = TargetView(target.name, 0, "no file was sent yet")
        self.timeouts = 0
        self._target = target
        self._files = files
        self._adding, self._waiting = trio.open_memory_channel[File](TARGET_QUEUE_MAX)
        self._finished = Wakeup()
        self._thread = trio.CapacityLimiter(1)  # a target that hangs must not take the threads of the disk

    def add(self, file: File) -> None:
        known = self.results.get(file.record.key)
        if known is not None and known.status in (0, 200):
            return
        try:
            self._adding.send_nowait(file)
            self.results[file.record.key] = TargetView(self._target.name, 0, "waiting")
        except trio.WouldBlock:
            self._finish(file, 503, f"{TARGET_QUEUE_MAX} files wait for this target, which is the maximum", 0)

    async def wait(self, files: Sequence[File], timeouts: int) -> TargetView | None:
        results = list[TargetView]()
        for file in files:
            while (result := self.results.get(file.record.key)) and not result.status:
                if self.timeouts > timeouts:  # otherwise the client would wait for each file before its own
                    return TargetView(result.target, 504, "the target hangs; the node still tries to send it")
                await self._finished.wait()
            if result is None or result.status != 200:
                return result
            results.append(result)
        return TargetView(self._target.name, 200, results[0].message, sum(r.duration_ms for r in results))

    async def run(self) -> None:
        try:
            async for file in self._waiting:
                began_s = trio.current_time()
                self.results[file.record.key] = TargetView(self._target.name, 0, "sending")
                status, message = await self._deliver(file)
                self._finish(file, status, message, round((trio.current_time() - began_s) * 1000))
        finally:
            if unsent := sum(not result.status for result in self.results.values()):
                _log.warning("stopping before a target has all files", target=self._target.name, files=unsent)
                with trio.move_on_after(_STOP_S, shield=True):
                    await self._thread.acquire()

    def _finish(self, file: File, status: int, message: str, duration_ms: int) -> None:
        name = self._target.name
        self.latest = self.results[file.record.key] = TargetView(name, status, message, duration_ms)
        self.timeouts += status == 504
        self._finished.notify()
        if status != 200:
            _log.warning(
                "cannot send a file to a target server", target=name, id=file.record.id, reason=message
            )

    async def _deliver(self, file: File) -> tuple[int, str]:
        try:
            path = self._path(file)
            with self._files.using(file):
                await trio.to_thread.run_sync(
                    self._send, file, path, abandon_on_cancel=True, limiter=self._thread
                )
        except TargetError as error:
            return error.status, str(error)
        except Exception as error:  # whatever a target makes a library raise, the node must go on
            return 500, f"the node could not send the file ({type(error).__name__})"
        return 200, "file uploaded with success"

    def _path(self, file: File) -> Path:
        if (path := self._files.path(file)) is None:
            raise TargetError(410, "the file has expired, was taken back, or is no longer on this node")
        return path

    # --- in the thread ----------------------------------------------------------------------------------

    def _send(self, file: File, path: Path) -> None:
        with open(open_file(path, os.O_RDONLY), "rb", buffering=0) as stream:
            outgoing = OutgoingFile(file.record.id, file.manifest, stream, partial(self._check, file))
            # Import only now, so that nodes without such a target start sooner and need less memory.
            if self._target.url.scheme in BUCKET_OPTIONS:
                from node.files.targets.buckets import send_to_bucket

                send_to_bucket(self._target.url, outgoing)
            else:
                from node.files.targets.web import send_to_server

                send_to_server(self._target.url, outgoing)

    def _check(self, file: File) -> None:
        trio.from_thread.check_cancelled()
        trio.from_thread.run_sync(self._path, file)
