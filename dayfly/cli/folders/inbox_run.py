"""The threads of an inbox: one follows the stream, the others download, and the main thread prints.

Each start reads the stream from its beginning, so what still waits needs no saved state.
"""

import heapq
import os
import queue
import sqlite3
import threading
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple

from msgspec.structs import replace

from cluster.pacing import backoff_s
from dayfly.cli.folders.inbox_folder import Download, InboxFolder, Placed
from dayfly.cli.folders.inbox_place import FolderAwayError, InboxPlace
from dayfly.cli.folders.inbox_rules import Version, version_in
from dayfly.cli.folders.inbox_state import InboxState, state_path
from dayfly.cli.folders.paths import common_start, is_under
from dayfly.cli.folders.saving import BadPath
from dayfly.client import Client, FileView, NodeRefused, NodeUnreachable
from dayfly.client.files.download import read_small
from dayfly.client.request import RESPONSE_TIMEOUT_S
from dayfly.client.transfer import FileTransfer
from dayfly.client.watching.watch import Watch
from node.process.terminal import EXIT_REFUSED, end
from storage import system

# Files that are large, or not yet on the node, have threads of their own, so that they hold up no others.
Pool = Literal["quick", "coming", "slow", "lost"]
THREADS: dict[Pool, int] = {"quick": 3, "coming": 3, "slow": 4, "lost": 2}
QUICK_BYTES_MAX = 16 << 20

# A thread of the quick pool takes up to this many files at once, with `QUICK_BYTES_MAX` in all.
GROUP_FILES_MAX = 100

# The first and the longest pause before a file is tried again.
RETRY_S = (0.1, 15.0)

# A file without a source is reported from this attempt on, after about 3 s.
PATIENT_TRIES = 6

# Leftover partial downloads are deleted this long after a node's first answer. By then the stream has named
# the downloads that can be resumed, and those are kept.
SWEEP_AFTER_S = 5.0


class Link(NamedTuple):
    """The state of the inbox. `trouble` is empty if a node answers and the folder is there."""

    trouble: str


class _NotYetError(Exception):
    pass


class _GoneError(Exception):
    pass


_FAILURES = (_NotYetError, _GoneError, NodeRefused, NodeUnreachable, OSError, sqlite3.Error)

# What became of an attempt: None if the version is done with, or the pool into which it belongs, or an error.
_Result = Pool | Exception | None


@dataclass
class _Job:
    """The versions of one name that are still to be saved.

    Attributes:
        versions: for each version, the monotonic time by which it has certainly expired.
        ticket: the number of the job's valid entry in a pool; its other entries are outdated. It is 0 while a
            thread works on the job.
        tries: how many attempts in a row have failed.
        told: the cause of failure that was reported last, so that it is not repeated.
    """

    versions: dict[Version, float] = field(default_factory=dict[Version, float])
    ticket: int = 0
    tries: int = 0
    told: str = ""


@contextmanager
def opened(folder: Path, adopt: bool) -> Generator[tuple[InboxFolder, InboxPlace]]:
    """Create and lock the folder, and open its state. Ends the command if that fails."""
    root = Path(os.path.realpath(folder))
    path = state_path(root)
    with ExitStack() as stack:
        try:
            path.parent.mkdir(0o700, parents=True, exist_ok=True)
            stack.callback(os.close, system.lock_folder(path.parent))
            # It has a connection of its own, because the folder's belongs to the threads that download.
            place = InboxPlace(root, stack.enter_context(closing(InboxState(path))))
            stack.callback(place.close)
            if not root.exists() and (adopt or not place.is_on_absent_disk()):  # a new folder is a new inbox
                if not root.parent.exists():  # such as a disk that is not mounted
                    end(f"there is no folder {root.parent}; create it first", EXIT_REFUSED)
                place.create()
            place.enter(adopt=adopt)
            inbox = stack.enter_context(closing(InboxFolder(root, InboxState(path), place.check)))
        except BlockingIOError:
            end(f"another inbox uses {folder}; stop it, or choose another folder", EXIT_REFUSED)
        except OSError as error:
            end(f"cannot use {error.filename or folder}: {error.strerror}", EXIT_REFUSED)
        except sqlite3.Error as error:
            advice = "without that file, the inbox would bring back what you have deleted"
            end(f"cannot use the state in {path}: {error}; {advice}", EXIT_REFUSED)
        yield inbox, place


class InboxRun:
    """A running inbox.

    With `patient`, it keeps trying if the node refuses the stream or does not answer at the start. Without,
    `events` raises that error.
    """

    def __init__(
        self, client: Client, folder: InboxFolder, place: InboxPlace, prefix: str, patient: bool
    ) -> None:
        self._place = place
        self._away = ""  # why the folder cannot be used
        self._watch: Watch | None = None
        self._client = client
        self._folder = folder
        self._prefix = prefix
        self._patient = patient
        self._events = queue.SimpleQueue[Placed | Link | str | Exception]()
        self._changed = threading.Condition()
        self._jobs: dict[str, _Job] = {}
        self._pools: dict[Pool, list[tuple[float, int, str]]] = {pool: [] for pool in THREADS}
        self._tickets = 0
        self._link: Link | None = None
        self._sweep_at_s = float("inf")
        self._now_ms = 0  # the newest time stamp seen, because the nodes' clocks decide what has expired
        self._prune_in = 1  # how many more files are placed before the state is pruned

    def events(self) -> Iterator[Placed | Link | str]:
        """Run for ever. A `str` is a problem to report. Raises NodeRefused or NodeUnreachable."""
        self._start(self._follow)
        for pool, count in THREADS.items():
            for _ in range(count):
                self._start(partial(self._work, pool))
        while True:
            yield from self._find_folder()
            with suppress(OSError, sqlite3.Error):  # saving the next file reports such an error
                self._tidy()
            with suppress(queue.Empty):
                event = self._events.get(timeout=0.5)  # Windows does not interrupt a wait for Ctrl-C
                if isinstance(event, Exception):
                    raise event
                if isinstance(event, Placed):
                    self._prune_in -= 1
                if not (self._away and isinstance(event, Link)):
                    yield event

    def _find_folder(self) -> Iterator[Link]:
        if self._place.is_here():
            return
        try:
            away = self._place.enter()
        except BlockingIOError:
            away = f"waiting: another inbox uses {self._folder.root}"
        except (OSError, sqlite3.Error) as error:
            away = f"waiting: cannot use {self._folder.root}: {error}"
        if not away and self._watch is not None:
            # The next watch reads the stream from its beginning, and so names the files that this folder
            # lacks.
            self._watch.close()
        if away != self._away:
            self._away = away
            link = Link(away) if away else self._link
            if link:
                yield link

    def _tidy(self) -> None:
        if time.monotonic() > self._sweep_at_s:
            self._sweep_at_s = float("inf")
            self._folder.discard_all_but(self._jobs)
        if self._prune_in <= 0:
            self._prune_in = 100
            # A larger state is pruned less often, so that the cost of pruning for each file is constant.
            self._prune_in += self._folder.prune(self._now_ms)

    def _start(self, work: Callable[[], None]) -> None:
        def run() -> None:
            try:
                work()
            except Exception as error:  # the main thread raises it
                self._events.put(error)

        threading.Thread(target=run, daemon=True).start()

    def _follow(self) -> None:
        while True:
            try:
                self._stream()
            except (NodeRefused, NodeUnreachable) as error:
                if not self._patient:
                    raise
                self._set_link(str(error))
            time.sleep(2)

    def _stream(self) -> None:
        watch = self._client.watch(since="all", prefix=common_start(self._prefix))
        self._watch = watch
        watch.report = lambda sentence: self._set_link(sentence if watch.is_silent else "")
        while batch := watch.wait_for_batch():
            self._set_link("")
            with self._changed:  # what arrives together is taken together
                for record in (each.record for each in batch if each.record is not None):
                    self._now_ms = max(self._now_ms, record.time_stamp)
                    version = version_in(record)
                    if version and any(is_under(each, self._prefix) for each in (record.id, version.name)):
                        self._add(version)

    def _set_link(self, trouble: str) -> None:
        link = Link(trouble)
        if link != self._link:
            self._link = link
            self._events.put(link)
            self._sweep_at_s = float("inf") if trouble else time.monotonic() + SWEEP_AFTER_S

    def _add(self, version: Version) -> None:
        with self._changed:
            job = self._jobs.setdefault(version.name, _Job())
            is_in_work = bool(job.versions) and not job.ticket
            job.versions.setdefault(
                version, time.monotonic() + (version.expires_at - version.time_stamp) / 1e3
            )
            if not is_in_work:
                job.tries = 0
                self._queue(version.name, "quick", 0)

    def _queue(self, name: str, pool: Pool, pause_s: float) -> None:
        self._tickets += 1
        self._jobs[name].ticket = self._tickets
        heapq.heappush(self._pools[pool], (time.monotonic() + pause_s, self._tickets, name))
        self._changed.notify_all()

    def _take(self, pool: Pool) -> dict[Version, _Job]:
        waiting = self._pools[pool]
        group = dict[Version, _Job]()
        size = 0
        with self._changed:
            while len(group) < (GROUP_FILES_MAX if pool == "quick" else 1) and size < QUICK_BYTES_MAX:
                if not waiting or waiting[0][0] > time.monotonic():
                    if group:
                        break
                    self._changed.wait(waiting[0][0] - time.monotonic() if waiting else None)
                    continue
                _, ticket, name = heapq.heappop(waiting)
                job = self._jobs.get(name)
                if job and job.ticket == ticket:
                    job.ticket = 0
                    version = max(job.versions)
                    group[version] = job
                    size += version.size
        return group

    def _work(self, pool: Pool) -> None:
        while True:
            group = self._take(pool)
            results = dict[Version, _Result]()
            try:
                self._attempt(group, pool, results)
            except _FAILURES as error:
                results = dict.fromkeys(group, error) | results
            for version, job in group.items():
                result = results[version]
                pause_s = 0.0
                is_done = result is None
                if isinstance(result, Exception):
                    job.tries += 1
                    pause_s = backoff_s(job.tries, *RETRY_S)
                    is_done = self._failed(job, version, result)
                with self._changed:
                    if is_done:
                        del job.versions[version]
                        job.tries = 0
                        job.told = ""
                        pause_s = 0.0
                    if job.versions:
                        self._queue(version.name, result if isinstance(result, str) else "quick", pause_s)
                    else:
                        del self._jobs[version.name]

    def _attempt(self, group: dict[Version, _Job], pool: Pool, results: dict[Version, _Result]) -> None:
        """Fill `results`. An error that is raised is that of all versions without a result."""
        for version in group:
            try:
                if not self._folder.needs(version, self._is_retracted):
                    results[version] = None
            except _FAILURES as error:
                results[version] = error
        needed = [version for version in group if version not in results]
        if not needed:
            return
        whole = list[Download]()
        small = read_small(self._transfer(), map(Version.view, needed))
        untried: _Result = pool
        downloads = self._folder.begin(needed)
        with closing(self._folder.group_sync(downloads)) as sync:
            for download in downloads:
                version = download.version
                try:
                    other = self._download(download, small.pop(version.id, None), pool, group[version].tries)
                    if other:
                        results[version] = other
                    else:
                        whole.append(download)
                except NodeUnreachable as error:  # each of the others could wait as long for a hung node
                    results[version] = error
                    untried = pool if self._link == Link("") else error
                    break
                except _FAILURES as error:
                    results[version] = error
            outcomes = self._folder.place(whole, sync)
        for version, placed in outcomes.items():
            results[version] = placed if isinstance(placed, Exception) else None
            if isinstance(placed, Placed):
                self._events.put(placed)
        results |= {version: untried for version in needed if version not in results}

    def _download(self, download: Download, data: bytes | None, pool: Pool, tries: int) -> Pool | None:
        """Download a file, or return the other pool into which it belongs. `data` is from `read_small`."""
        version = download.version
        if data is not None:
            self._folder.download(self._client, download, version.view(), data)
            return None
        file = self._availability(version.id)
        other = _other_pool(version, file, pool, tries)
        if not other:
            self._folder.download(self._client, download, replace(version.view(), nodes=file.nodes))
        return other

    def _transfer(self) -> FileTransfer:
        return FileTransfer(self._client.addresses, RESPONSE_TIMEOUT_S, None, self._client.transport)

    def _availability(self, id: str) -> FileView:
        transfer = self._transfer()
        return transfer.retry(lambda: transfer.availability(id))

    def _is_retracted(self, id: str) -> bool:
        try:
            self._availability(id)
        except NodeRefused as refused:
            if refused.status not in (403, 404, 410):
                raise
            return refused.code == "retracted"
        return False

    def _failed(self, job: _Job, version: Version, error: Exception) -> bool:
        """Report each cause once. Return whether to give up."""
        why = getattr(error, "strerror", None) or str(error)
        if isinstance(error, sqlite3.Error):
            why = f"cannot write {state_path(self._folder.root)}: {why}"
        is_final = isinstance(error, BadPath | _GoneError)
        if isinstance(error, NodeRefused) and error.code == "retracted":
            why = "it was retracted"
            is_final = True
        elif not is_final and time.monotonic() > job.versions[version]:
            why = f"it has expired; the last attempt gave: {why}"
            is_final = True
        if is_final or isinstance(error, OSError | sqlite3.Error):
            with suppress(OSError, sqlite3.Error):
                self._folder.discard(version.name)
        # A lost node is reported once, not for each file.
        is_quiet = isinstance(error, _NotYetError | NodeUnreachable) and (
            job.tries < PATIENT_TRIES or self._link != Link("")
        )
        if is_final:
            self._events.put(f"{version.name}: not saved: {why}")
        elif why != job.told and not is_quiet and not isinstance(error, FolderAwayError):
            job.told = why
            self._events.put(f"{version.name}: not saved yet: {why}; trying again")
        return is_final


def _other_pool(version: Version, file: FileView, pool: Pool, tries: int) -> Pool | None:
    """Return the pool into which a file belongs, or None if it is to be downloaded in this one."""
    if file.sha256 != version.sha256:
        raise _GoneError("another file has its id now")
    if file.ended:
        raise _GoneError("a later version has replaced it, and is gone")
    is_small = file.size <= QUICK_BYTES_MAX
    is_here = file.chunks_here == file.chunks
    # Other nodes fetch a file only when a client waits for it.
    is_coming = any(node.state in ("fetching", "waiting") for node in file.nodes[:1])
    if file.chunks_lost and not is_here:
        # `chunks_lost` can be too high until a client asks for the file. Such a request can block for
        # half a minute, so it is made late, and in a pool of its own.
        if is_coming or tries < PATIENT_TRIES:
            raise _NotYetError("no connected node has all of it")
        return None if pool == "lost" else "lost"
    if pool == "quick" and not (is_small and is_here):
        # The node answers a download when it has the bytes. Polling for a backlog would slow it down.
        return "coming" if is_small else "slow"
    return None
