"""The HTTP server: listen, accept, and shut down within a time limit.

A request passes through these modules:

    connection   TLS, timeouts, closing; `connection_slots` decides whether it may run a request
    fast_path    answers small posts at once, without the next three
    http1        HTTP/1.1; refuses what is invalid or not allowed
    exchange     starts the task of a request or WebSocket
    body         reads the body and calls the view

docs/contributing/decisions/0004 says why this replaces hypercorn's own server.
"""

import socket
import ssl
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Mapping
from contextlib import closing
from dataclasses import replace
from typing import Final

import trio
from hypercorn.app_wrappers import ASGIWrapper
from hypercorn.typing import ASGIFramework

from api.access.rules import Access
from api.http.connection import ClientConnection
from api.http.connection_slots import KeptConnections
from api.http.limits import HttpLimits
from api.http.reply import FastTopics, Handler
from api.http.state import ServerState
from api.statistics import ServerStatistics
from cluster.address import counted_address
from cluster.links.transport import listening_socket
from cluster.pacing import LogLimit
from eventbus.log import Logger
from node.system import inherit_options, limit_unacknowledged, open_files_max

# Large pools connect at once, as do subscribers after a restart. If the backlog overflows, the kernel drops
# the first packet of any new connection, whose client then waits a second. Linux allows this many by default.
BACKLOG: Final = 4096

# New connections in one pass of the event loop, which their TLS handshakes make long. Each needs a file
# descriptor, even if it is then refused.
STARTS_MAX: Final = 32

# File descriptors for everything but HTTP, such as three connections to each of 64 peers.
FILES_RESERVED: Final = 256

_log = Logger("api.http.server")


async def serve(
    app: ASGIFramework,
    bind: str,
    limits: HttpLimits,
    *,
    shutdown: Callable[[], Awaitable[None]],
    begin: trio.Event | None = None,
    access: Access | None = None,
    tls: ssl.SSLContext | Callable[[], ssl.SSLContext] | None = None,
    also_plain: bool = False,
    statistics: ServerStatistics | None = None,
    fast_routes: Mapping[bytes, Handler] | None = None,
    fast_topics: FastTopics | None = None,
    trouble: Callable[[], str] = str,
    kept: KeptConnections | None = None,
    task_status: trio.TaskStatus[list[str]] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve until `shutdown` returns, then give open requests `graceful_timeout_s` to end.

    Args:
        bind: `host:port`, with an IPv6 address in brackets. Port 0 picks a free one.
        begin: if given, accepted connections wait for it.
        access: by default, every request is allowed.
        tls: the context, or a function that returns it for each new connection.
        also_plain: with `tls`, also serve plain HTTP on the same port.
        fast_routes: the handlers of the fast path, by path.
        fast_topics: its handler for ntfy topics.
        trouble: returns the word for `Dayfly-Health`, or "" if the node is well.
        kept: collects the idle connections, so that they also yield to the clients of another port.
        task_status: receives the server's URL once it listens.

    Raises:
        OSError: the address cannot be bound.
        ValueError: `bind` is not `host:port`.
    """
    fitted = fit_to_files(limits)
    state = ServerState(
        fitted,
        statistics,
        access,
        fast_routes,
        fast_topics,
        also_plain=also_plain,
        trouble=trouble,
        kept=kept,
    )
    wrapped = ASGIWrapper(app)

    async def run_connection(stream: trio.SocketStream) -> None:
        if begin is not None and not begin.is_set():
            await begin.wait()
        await ClientConnection(state, wrapped, tls() if callable(tls) else tls, stream).run()

    with listen_for_clients(bind, limits) as listener:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(state.access.grant_watcher.run)
            task_status.started([_url(listener, tls is not None)])
            await serve_until(shutdown, listener, run_connection, state)
            nursery.cancel_scope.cancel()


async def serve_until(
    shutdown: Callable[[], Awaitable[None]],
    listener: socket.socket,
    serve_one: Callable[[trio.SocketStream], Awaitable[None]],
    state: ServerState,
) -> None:
    """Accept clients until `shutdown` returns. Then close the idle ones, and let the others finish."""
    async with trio.open_nursery() as connections:
        async with trio.open_nursery() as accepting:
            accepting.start_soon(accept_clients, listener, serve_one, connections, state.slots.spare_files)
            accepting.start_soon(state.slots.retry_waiting)
            await shutdown()
            await state.context.terminated.set()  # from now on, each response closes its connection
            accepting.cancel_scope.cancel()
        listener.close()
        state.close_idle()
        connections.cancel_scope.deadline = trio.current_time() + state.limits.graceful_timeout_s


def listen_for_clients(bind: str, limits: HttpLimits) -> socket.socket:
    """See `serve` for `bind` and the errors."""
    host, colon, port = bind.rpartition(":")
    if not colon or not port.isdecimal():
        raise ValueError(f"{bind!r} is not a valid address; write host:port, for example 127.0.0.1:8080")
    host = host.removeprefix("[").removesuffix("]")
    listener = listening_socket(host, int(port), BACKLOG)
    limit_unacknowledged(listener, limits.vanished_timeout_s)
    listener.setblocking(False)
    return listener


class _Accepted:
    """Accepted connections that wait for their start. Addresses take turns.

    In the listener's backlog, a single post would wait behind all connections of a large pool.
    """

    def __init__(self) -> None:
        self._queues: OrderedDict[str, deque[socket.socket]] = OrderedDict()
        self.count = 0

    def accept_from(self, listener: socket.socket) -> None:
        connection, peer = listener.accept()
        address = counted_address(peer[0]) if peer else ""  # macOS names no peer that has gone already.
        self._queues.setdefault(address, deque()).append(connection)
        self.count += 1

    def pop(self) -> socket.socket:
        address, queue = self._queues.popitem(last=False)
        connection = queue.popleft()
        if queue:
            self._queues[address] = queue
        self.count -= 1
        return connection

    def close(self) -> None:
        while self.count:
            self.pop().close()


# trio's `serve_listeners` accepts one connection in each pass of the event loop. On a busy node a pass is
# long, so the last of many new clients would wait for most of a second.
async def accept_clients(
    listener: socket.socket,
    serve_one: Callable[[trio.SocketStream], Awaitable[None]],
    nursery: trio.Nursery,
    spare_files: Callable[[], int] = lambda: 0,
) -> None:
    """Start `serve_one` for each client. `spare_files` returns how many more connections may be open."""

    async def serve_and_close(connection: socket.socket) -> None:
        inherit_options(listener, connection)
        with trio.socket.from_stdlib_socket(connection) as wrapped:
            await serve_one(trio.SocketStream(wrapped))

    logged = LogLimit()
    with closing(_Accepted()) as accepted:
        while True:
            if accepted.count:
                await trio.lowlevel.checkpoint()
            else:
                await trio.lowlevel.wait_readable(listener)
            accepted_max = max(STARTS_MAX, min(spare_files(), BACKLOG))
            try:
                while accepted.count < accepted_max:
                    accepted.accept_from(listener)
            except BlockingIOError, ConnectionError:
                pass
            except OSError as error:  # for example, too many files are open
                if logged.allows(trio.current_time()):
                    _log.warning("cannot accept a client; trying again", reason=error.strerror)
                await trio.sleep(0.1)
            for _ in range(min(accepted.count, STARTS_MAX)):
                nursery.start_soon(serve_and_close, accepted.pop())


def _url(listener: socket.socket, is_https: bool) -> str:
    host, port = listener.getsockname()[:2]
    host = f"[{host}]" if ":" in host else host
    return f"{'https' if is_https else 'http'}://{host}:{port}"


def fit_to_files(limits: HttpLimits) -> HttpLimits:
    """Return `limits`, with fewer connections if the process has too few file descriptors (`ulimit -n`)."""
    files_max = open_files_max()
    if files_max is None:
        return limits
    connections_max = max(files_max - FILES_RESERVED, files_max // 2)
    if connections_max >= limits.connections_max:
        return limits
    # Nobody asked for the automatic limit, so it is no fault while subscribers alone are affected.
    is_harmless = limits.requests_max is not None and connections_max >= limits.requests_max
    (_log.info if is_harmless else _log.warning)(
        "the limit for open files is too low for all connections; raise it with ulimit -n",
        connections_max=connections_max,
        configured=limits.connections_max,
        files_max=files_max,
    )
    return replace(limits, connections_max=connections_max)
