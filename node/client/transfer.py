"""Progress, retries and failover for uploads and downloads."""

import http.client
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Generator, Iterable, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from typing import Literal, TypeVar
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from node.client.request import PAUSE_S, NodeAddress, NodeResponse, connect, send
from node.files.views import FileView
from node.http_client.errors import CATCHING_UP, NodeRefused, NodeUnreachable
from node.http_client.media_types import NDJSON

BLOCK_BYTES = 256 * 1024

# A transfer gives up after this long without progress. Long enough for a node to restart.
STALL_S = 30.0

_T = TypeVar("_T")


class FileProgress(msgspec.Struct, frozen=True):
    """The progress of an upload (`Client.send`) or a download (`Client.fetch`).

    Attributes:
        step: `read` (the client computes the checksum), `upload`, `spread` (other nodes fetch the file) or
            `download`.
        done: how many bytes this step has finished. It decreases if an upload restarts on another node.
        size: how many bytes the file has; None while the client reads a pipe.
        file: set only in the step `spread`. `file.nodes` says how much of the file each node holds.
    """

    step: Literal["read", "upload", "spread", "download"]
    done: int
    size: int | None
    file: FileView | None = None


OnFileProgress = Callable[[FileProgress], None]


def file_path(id: str) -> str:
    return f"/v1/files/{quote(id, safe='')}"


class ConnectionPool:
    """Keeps connections open between requests that are safe to repeat. Threads may share it."""

    def __init__(self) -> None:
        self._idle = defaultdict[NodeAddress, list[http.client.HTTPConnection]](list)

    def close(self) -> None:
        for idle in list(self._idle.values()):
            with suppress(IndexError):
                while True:
                    idle.pop().close()

    @contextmanager
    def get(
        self, address: NodeAddress, timeout_s: float, path: str, headers: Mapping[str, str]
    ) -> Generator[NodeResponse]:
        with ExitStack() as undo:
            response = None
            try:
                connection = undo.enter_context(closing(self._idle[address].pop()))
                connection.sock.settimeout(timeout_s)
                began_s = time.monotonic()
                response = send(address, connection, "GET", path, None, headers)
            except IndexError:
                pass
            except NodeUnreachable:  # a node closes idle connections
                if time.monotonic() - began_s >= timeout_s:
                    raise
                self.close()
            if response is None:
                connection = undo.enter_context(closing(address.connection(timeout_s)))
                connect(address, connection)
                response = send(address, connection, "GET", path, None, headers)
            with response:
                yield NodeResponse(address, response)
                is_reusable = response.length == 0 and not response.will_close
            if is_reusable:
                undo.pop_all()
                self._idle[address].append(connection)


class Outages:
    """What the downloads of one folder have waited for in vain, so that they wait only once.

    Threads may share it.

    Attributes:
        on_wait: called with the reason when a transfer begins to wait for a node or a file.
        silent_nodes: the nodes to which a redirect has led and that did not answer, with the error.
    """

    def __init__(self, on_wait: Callable[[Exception], None]) -> None:
        self.on_wait = on_wait
        self.silent_nodes: dict[str, NodeUnreachable] = {}


class FileTransfer:
    """The requests of one upload or download. `address` is the current node.

    `is_under_way` says that this is a part of work for which a node has already answered, as in a folder.
    """

    def __init__(
        self,
        addresses: Sequence[NodeAddress],
        timeout_s: float,
        on_progress: OnFileProgress | None,
        pool: ConnectionPool | None = None,
        *,
        is_under_way: bool = False,
        outages: Outages | None = None,
    ) -> None:
        self._pool = pool
        self._is_under_way = is_under_way
        self.outages = outages or Outages(lambda error: None)
        self.address = addresses[0]
        self._addresses = addresses
        self.timeout_s = timeout_s
        self._on_progress = on_progress
        self._reported_s = 0.0
        self._furthest = Counter[str]()  # by node; bytes that are sent again are no progress

    def report(self, progress: FileProgress) -> None:
        self._reported_s = time.monotonic()
        if progress.step != "read":
            self._furthest[self.address.node] = max(self._furthest[self.address.node], progress.done)
        if self._on_progress is not None:
            self._on_progress(progress)

    @contextmanager
    def ask(
        self, method: str, path: str, body: Iterable[bytes] | None = None, headers: Mapping[str, str] = {}
    ) -> Generator[NodeResponse]:
        if self._pool is not None and method == "GET":
            with self._pool.get(self.address, self.timeout_s, path, headers) as pooled:
                yield pooled
            return
        with closing(self.address.connection(self.timeout_s)) as connection:
            connect(self.address, connection)
            with send(self.address, connection, method, path, body, headers) as response:
                yield NodeResponse(self.address, response)

    def availability(self, id: str, *, newest: bool = False) -> FileView:
        """Ask the current node how much of the file, or of its newest version, each node holds."""
        with self.ask("GET", f"{file_path(id)}?spread{'' if newest else '&exact=1'}") as response:
            return self._as_reached(response.decode(FileView))

    def availabilities(self, prefix: str) -> dict[str, FileView]:
        """Like `availability`, by id, for all files under `prefix`. Empty from an older node."""
        path = f"/v1/files?spread&prefix={quote(prefix, safe='')}"
        with self.ask("GET", path, None, {"accept": NDJSON}) as response:
            return {file.id: self._as_reached(file) for _, file in response.items(FileView) if file.nodes}

    def _as_reached(self, file: FileView) -> FileView:
        # Behind a proxy or in a container, the node does not know the address that works for this client.
        own = [replace(node, http=self.address.node.rstrip("/")) for node in file.nodes[:1]]
        return replace(file, nodes=own + file.nodes[1:], cursor="")

    def retry(self, attempt: Callable[[], _T]) -> _T:
        """Call `attempt` until it succeeds, failing over when a call makes no progress.

        If all nodes fail and an error is transient, keep trying for `STALL_S` after the last progress. If
        there never was any, raise at once, unless a node responded 429, is catching up, or has gone away
        during work that is under way.
        """
        deadline_s = 0.0
        while True:
            errors: list[NodeRefused | NodeUnreachable] = []
            for address in self._addresses:
                while True:
                    self.address, before = address, self._furthest.total()
                    try:
                        return attempt()
                    except (NodeRefused, NodeUnreachable) as error:
                        if not (_is_transient(error) or _concerns_one_node(error)):
                            raise
                        moved, now_s = self._furthest.total() > before, time.monotonic()
                        deadline_s = now_s + STALL_S if moved else deadline_s
                        if not moved or now_s - self._reported_s >= self.timeout_s:  # or the node hangs
                            errors.append(error)
                            break
            refusals = [error for error in errors if isinstance(error, NodeRefused)]
            refusals.sort(key=lambda refusal: refusal.code == CATCHING_UP)  # a ready node knows better
            busy = any(refusal.status == 429 for refusal in refusals)
            if not deadline_s and (
                busy or (refusals[0].code == CATCHING_UP if refusals else self._is_gone())
            ):
                deadline_s = time.monotonic() + STALL_S
            failure = refusals[0] if refusals else NodeUnreachable("; ".join(map(str, errors)))
            if time.monotonic() >= deadline_s or not any(map(_is_transient, errors)):
                raise failure
            if not busy:
                self.outages.on_wait(failure)
            time.sleep(PAUSE_S)

    def _is_gone(self) -> bool:
        """Return whether the current node has stopped during work that is under way.

        A living node also breaks off a response, if it lacks the bytes. That is not worth a wait.
        """
        if not self._is_under_way:
            return False
        try:
            with suppress(NodeRefused), self.ask("GET", "/healthz"):
                pass
        except NodeUnreachable:
            return True
        return False


def _is_transient(error: Exception) -> bool:
    if not isinstance(error, NodeRefused):
        return True
    is_busy = error.status in (408, 429, 502, 503, 504) and error.code != "files-off"
    return is_busy or error.code == "upload-offset"


def _concerns_one_node(error: Exception) -> bool:
    """Another node may also have the file, or higher limits. An upload is safe to repeat there."""
    return isinstance(error, NodeRefused) and (error.is_local_trouble or error.status in (404, 413, 503, 507))
