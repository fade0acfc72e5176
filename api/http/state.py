"""The state that all connections of one HTTP server share: limits, and what is in use."""

from collections.abc import Mapping

import trio
from hypercorn.config import Config
from hypercorn.trio.worker_context import WorkerContext

from api.access.counter import AddressCounter
from api.access.proxies import Sender
from api.access.rules import Access
from api.errors import Problem
from api.http.limits import HttpLimits
from api.http.reply import FastTopics, Handler, Reply
from api.statistics import ServerStatistics


class ServerState:
    """Limits and counters, shared by all connections.

    Attributes:
        fast_routes: the handlers of the fast path, by path.
        fast_lines: maps `POST PATH HTTP/1.1` to PATH, for each of them.
        idle: the connections between two requests, which a shutdown closes.
        config, context: what hypercorn's classes need.
    """

    def __init__(
        self,
        limits: HttpLimits,
        statistics: ServerStatistics | None = None,
        access: Access | None = None,
        fast_routes: Mapping[bytes, Handler] | None = None,
        fast_topics: FastTopics | None = None,
    ) -> None:
        self.limits = limits
        self.statistics = statistics or ServerStatistics()
        self.access = access or Access()
        self.fast_routes = fast_routes or {}
        self.fast_topics = fast_topics
        self.fast_lines = {b"POST %b HTTP/1.1" % path: path.decode() for path in self.fast_routes}
        self.idle: set[trio.CancelScope] = set()
        self.connections_by_address = AddressCounter()
        self.config = _hypercorn_config(limits)
        # `context.terminated` is set when the server stops.
        self.context = WorkerContext(None)

    def add_connection(self, address: str | None) -> bool:
        """Count a new connection. Return False if the server or the address already has too many.

        `address` is None for a trusted proxy, whose clients are counted by `add_client` with each request.
        """
        counts = self.statistics
        if counts.connections_open >= self.limits.connections_max:
            counts.connections_refused += 1
            return False
        if address is not None and not self.add_client(address):
            return False
        counts.connections_open += 1
        return True

    def remove_connection(self, address: str | None) -> None:
        self.statistics.connections_open -= 1
        if address is not None:
            self.remove_client(address)

    def add_client(self, address: str) -> bool:
        """Count an open connection against an address. Return False if the address has too many."""
        if self.connections_by_address.add(address, self.limits.connections_per_address_max):
            return True
        self.statistics.connections_refused += 1
        return False

    def remove_client(self, address: str) -> None:
        self.connections_by_address.remove(address)

    def reserve_body(self, size: int) -> None:
        """Raises Problem, and reserves nothing, if all bodies together would exceed their limit."""
        if self.statistics.body_bytes + size > self.limits.bodies_bytes_max:
            size_max = self.limits.bodies_bytes_max
            raise Problem(
                "busy",
                f"the node holds {size_max} bytes of other requests, which is the maximum; try again soon",
                {"retry-after": "1"},
            )
        self.statistics.body_bytes += size

    def release_body(self, size: int) -> None:
        self.statistics.body_bytes -= size

    def refuse(self, problem: Problem, path: str) -> Reply:
        return Reply.refusing(problem, path, self.access.ntfy_paths)

    def close_idle(self) -> None:
        for scope in self.idle:
            scope.cancel()


class ClientSlot:
    """Counts one connection against its client.

    A proxy reuses a connection for many clients. So a connection from a trusted proxy counts against the
    client of the current request, and against nobody between requests.

    Attributes:
        holder: the address that the connection counts against.
    """

    __slots__ = ("_state", "holder", "sender")

    def __init__(self, state: ServerState, address: str) -> None:
        self._state = state
        self.sender = Sender(address, state.access.trusted_proxies)
        self.holder = None if self.sender.is_trusted else address

    def acquire(self, client: str) -> Problem | None:
        """Begin a request. A refusal is a response, because a proxy turns a closed connection into 502."""
        if not self.sender.is_trusted:
            return None
        self.release()
        if self._state.add_client(client):
            self.holder = client
            return None
        most = self._state.limits.connections_per_address_max
        detail = f"{most} requests at once are the maximum for one address; try again soon"
        return Problem("too-many", detail, {"retry-after": "1"})

    def release(self) -> None:
        """End a request."""
        if self.sender.is_trusted and self.holder is not None:
            self._state.remove_client(self.holder)
            self.holder = None


def _hypercorn_config(limits: HttpLimits) -> Config:
    config = Config()
    config.accesslog = config.errorlog = None
    config.include_server_header = False
    config.h11_max_incomplete_size = limits.header_bytes_max
    config.websocket_ping_interval = limits.websocket_ping_interval_s
    config.websocket_max_message_size = limits.websocket_message_bytes_max
    return config
