"""One queue per target, so that a slow one delays no other. Bytes are read from disk as they are sent.

A `Transfer` sends an upload beside the queues while it arrives.
"""

import math
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import trio
from cachetools import FIFOCache

from eventbus import Wakeup
from eventbus.log import Logger
from node.apps.files.files import FILES_MAX, File, Files
from node.apps.files.targets.outgoing import ArrivingFile, NotStreamable, OutgoingFile
from node.apps.files.targets.upload_tee import Reader, UploadTee
from node.apps.files.uploads import Upload
from node.delivery.failure import Failure
from node.schema.files import TargetView
from node.settings.targets import BUCKET_OPTIONS, Target
from storage.system import open_file

TARGET_QUEUE_MAX = 1000

# For each target. Further files that fit on the node wait in the queue. A node takes 6 from one address.
STREAMS_MAX = 4

# How servers refuse a chunked request, or tus without a length.
_NEEDS_LENGTH = (400, 411, 412, 501)

# Lets an unfinished multipart upload abort at shutdown.
_STOP_S = 1.0

_log = Logger("dayfly.files")


class Targets:
    def __init__(self, targets: Sequence[Target], files: Files) -> None:
        self._queues = [_Queue(target, files) for target in targets]
        self._files = files
        self._starting, self._started = trio.open_memory_channel[Callable[[], Awaitable[None]]](math.inf)

    def transfer(
        self, id: str, name: str, content_type: str, size_max: int | None, upload: Upload | None
    ) -> "Transfer":
        """Prepare to send a file while it arrives. `upload` is None if the node cannot keep it."""
        # Without a copy on the disk there is no second attempt, so a wrong length must not be risked.
        length = size_max if upload else None
        about = partial(ArrivingFile, id, name, content_type, size_max, length)
        tee = UploadTee((lambda: upload.path) if upload else None)
        return Transfer(self._queues, self._files, self._starting.send_nowait, id, about, tee)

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
            async for stream in self._started:
                nursery.start_soon(self._run_stream, stream)

    async def _run_stream(self, stream: Callable[[], Awaitable[None]]) -> None:
        with self._files.guard.catching("files"):
            await stream()


class Transfer:
    """One upload on its way to all targets. Unless `keep` or `finish` came first, `close` breaks it off."""

    def __init__(
        self,
        queues: Sequence["_Queue"],
        files: Files,
        spawn: Callable[[Callable[[], Awaitable[None]]], None],
        id: str,
        about: Callable[[Callable[[int], bytes], Callable[[], None]], ArrivingFile],
        tee: UploadTee,
    ) -> None:
        self.tee = tee
        self._queues = queues
        self._files = files
        self._spawn = spawn
        self.id = id
        self._about = about
        self._running: set[_Queue] = set()
        self._results: dict[_Queue, TargetView] = {}
        self._again: set[_Queue] = set()
        self._file: File | None = None
        self._pin = ExitStack()

    def start(self, everywhere: bool = False) -> None:
        """Begin at the targets that are not busy. `everywhere` adds the busy ones and those that failed."""
        for queue in self._queues:
            if queue not in self._running and (everywhere or queue.streams < STREAMS_MAX):
                self._running.add(queue)
                self._again.discard(queue)
                queue.streams += 1
                self._spawn(partial(self._stream, queue, self.tee.join(is_bucket=queue.is_bucket)))

    def keep(self, file: File) -> None:
        """The upload has become `file`. `Targets.wait` has the results."""
        if self._running:
            self._pin.enter_context(self._files.using(file))
        self._file = file
        self.tee.path = partial(self._queues[0].path, file)
        self.tee.end()
        for queue in self._queues:
            if queue in self._running:
                queue.results[file.record.key] = TargetView(queue.name, 0, "sending")
            elif queue in self._results:
                queue.settle(file, self._results[queue], queue in self._again)
            else:
                queue.add(file)

    async def finish(self) -> list[TargetView]:
        """End a file that the node does not keep, and wait for the results."""
        self.tee.end()
        await self.tee.wait_until_read()
        while self._running:  # a dropped target has been cancelled
            await trio.lowlevel.checkpoint()
        for queue, result in self._results.items():
            queue.report(self.id, result)
        return [self._results[queue] for queue in self._queues]

    def close(self) -> None:
        if not self.tee.is_whole or self._file is None:
            self.tee.abort()

    async def _stream(self, queue: "_Queue", reader: Reader) -> None:
        read = partial(self.tee.read_in_thread, reader)
        arriving, began_s = self._about(read, trio.from_thread.check_cancelled), trio.current_time()
        error = None
        with reader.scope:
            error = await _failure(partial(queue.stream, arriving))
        error = reader.dropped or error
        duration_ms = round((trio.current_time() - began_s) * 1000)
        self._results[queue] = TargetView(queue.name, *_outcome(error), duration_ms)
        self._running.remove(queue)
        queue.streams -= 1
        if error and queue.may_take_whole(arriving, error):
            self._again.add(queue)
        self.tee.leave(reader)
        if self._file is not None:
            queue.settle(self._file, self._results[queue], queue in self._again)
        if not self._running:
            self._pin.close()


async def _failure(send: Callable[[], Awaitable[None]]) -> Failure | None:
    try:
        await send()
    except Failure as error:
        return error
    except Exception as error:  # whatever a target makes a library raise, the node must go on
        return Failure(f"the node could not send the file ({type(error).__name__})", final=True, status=500)
    return None


def _outcome(error: Failure | None) -> tuple[int, str]:
    return (error.status, str(error)) if error else (200, "file uploaded with success")


class _Queue:
    def __init__(self, target: Target, files: Files) -> None:
        self.results: FIFOCache[bytes, TargetView] = FIFOCache(FILES_MAX)
        self.latest = TargetView(target.name, 0, "no file was sent yet")
        self.name = target.name
        self.is_bucket = target.url.scheme in BUCKET_OPTIONS
        self.timeouts = self.streams = 0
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
            self.results[file.record.key] = TargetView(self.name, 0, "waiting")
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
        return TargetView(self.name, 200, results[0].message, sum(r.duration_ms for r in results))

    async def run(self) -> None:
        try:
            async for file in self._waiting:
                with self._files.guard.catching("files"):
                    began_s = trio.current_time()
                    self.results[file.record.key] = TargetView(self.name, 0, "sending")
                    status, message = _outcome(await _failure(partial(self._deliver, file)))
                    self._finish(file, status, message, round((trio.current_time() - began_s) * 1000))
        finally:
            if unsent := sum(not result.status for result in self.results.values()):
                _log.warning("stopping before a target has all files", target=self.name, files=unsent)
                with trio.move_on_after(_STOP_S, shield=True):
                    await self._thread.acquire()

    async def stream(self, arriving: ArrivingFile) -> None:
        limiter = trio.CapacityLimiter(1)
        await trio.to_thread.run_sync(self._send_to_target, arriving, abandon_on_cancel=True, limiter=limiter)

    def may_take_whole(self, arriving: ArrivingFile, error: Failure) -> bool:
        """Whether sending from the disk may work where streaming failed, and cannot store the file twice."""
        scheme = self._target.url.scheme
        is_chunked = arriving.length is None or scheme.startswith("tus+")
        if self.is_bucket:  # a second upload replaces the first
            return error.status in (400, 408, 502)
        if is_chunked and error.status in _NEEDS_LENGTH:
            return True
        if arriving.may_be_whole:
            return False
        if error.status == 504:  # a server may take only one request at a time
            return self.streams > 0
        is_cut = error.status == 408 or (is_chunked and error.status == 502)
        return is_cut or not error.final or isinstance(error, NotStreamable)

    def settle(self, file: File, result: TargetView, again: bool) -> None:
        """Take the result of streaming a file that the node has kept, or queue the file."""
        if again:
            self.results.pop(file.record.key, None)
            self.add(file)
            self.timeouts += result.status == 504
            self._finished.notify()
        else:
            self._finish(file, result.status, result.message, result.duration_ms)

    def report(self, id: str, result: TargetView) -> None:
        self.latest = result
        if result.status != 200:
            _log.warning(
                "cannot send a file to a target server", target=self.name, id=id, reason=result.message
            )

    def _finish(self, file: File, status: int, message: str, duration_ms: int) -> None:
        result = self.results[file.record.key] = TargetView(self.name, status, message, duration_ms)
        self.timeouts += status == 504
        self._finished.notify()
        self.report(file.record.id, result)

    async def _deliver(self, file: File) -> None:
        path = self.path(file)
        with self._files.using(file):
            await trio.to_thread.run_sync(
                self._send, file, path, abandon_on_cancel=True, limiter=self._thread
            )

    def path(self, file: File) -> Path:
        if (path := self._files.path(file)) is None:
            raise Failure(
                "the file has expired, was retracted, or is no longer on this node", final=True, status=410
            )
        return path

    # --- in the thread ----------------------------------------------------------------------------------

    def _send(self, file: File, path: Path) -> None:
        with open(open_file(path, os.O_RDONLY), "rb", buffering=0) as stream:
            outgoing = OutgoingFile(file.record.id, file.manifest, stream, partial(self._check, file))
            self._send_to_target(outgoing)

    def _send_to_target(self, outgoing: OutgoingFile | ArrivingFile) -> None:
        # Import only now, so that nodes without such a target start sooner and need less memory.
        if self.is_bucket:
            from node.apps.files.targets.buckets import send_to_bucket

            send_to_bucket(self._target.url, outgoing)
        else:
            from node.apps.files.targets.web import send_to_server

            send_to_server(self._target.url, outgoing)

    def _check(self, file: File) -> None:
        trio.from_thread.check_cancelled()
        trio.from_thread.run_sync(self.path, file)
