"""The limits that all connections of one HTTP server share, and counters that show how much is in use."""

from collections import Counter
from collections.abc import Mapping

import trio
from hypercorn.config import Config
from hypercorn.trio.worker_context import WorkerContext

from api.access.rules import Access
from api.errors import Problem
from api.http.limits import HttpLimits
from api.http.reply import Handler, Reply
from api.statistics import ServerStatistics
from node.exports import counted_address


class Guard:
    """The limits and counters that all connections of one HTTP server share.

    Attributes:
        fast_routes: functions that answer the most frequent requests, by URL path.
        fast_lines: maps the request line `POST PATH HTTP/1.1` to PATH, for each path in `fast_routes`.
        idle: the connections that are between two requests. They are closed when the server stops.
        connections_by_address: how many connections each client address has open.
        config, context: settings for the classes that come from hypercorn, another HTTP server.
    """

    def __init__(
        self,
        limits: HttpLimits,
        statistics: ServerStatistics | None = None,
        access: Access | None = None,
        fast_routes: Mapping[bytes, Handler] | None = None,
    ) -> None:
        self.limits = limits
        self.statistics = statistics or ServerStatistics()
        self.access = access or Access()
        self.fast_routes = fast_routes or {}
        self.fast_lines = {b"POST %b HTTP/1.1" % path: path.decode() for path in self.fast_routes}
        self.idle: set[trio.CancelScope] = set()
        self.connections_by_address: Counter[str] = Counter()
        self.config = _hypercorn_config(limits)
        # `context.terminated` is set when the server stops.
        self.context = WorkerContext(None)

    def add_connection(self, address: str) -> bool:
        """Count a new connection. Return False if the connection must be closed.

        It must be closed if the server or the client's address already has too many connections.
        """
        counts, host = self.statistics, counted_address(address)
        if (
            counts.connections_open >= self.limits.connections_max
            or self.connections_by_address[host] >= self.limits.connections_per_address_max
        ):
            counts.connections_refused += 1
            return False
        counts.connections_open += 1
        self.connections_by_address[host] += 1
        return True

    def remove_connection(self, address: str) -> None:
        """Stop counting a connection that has closed."""
        host = counted_address(address)
        self.statistics.connections_open -= 1
        self.connections_by_address[host] -= 1
        if not self.connections_by_address[host]:
            del self.connections_by_address[host]  # otherwise every address ever seen stays in memory

    def reserve_body(self, size: int) -> None:
        """Reserve memory for `size` more bytes of a request body.

        Raises:
            Problem: all request bodies together would need too much memory. Nothing was reserved.
        """
        if self.statistics.body_bytes + size > self.limits.bodies_bytes_max:
            size_max = self.limits.bodies_bytes_max
            raise Problem(
                "busy",
                f"the node holds {size_max} bytes of other requests, which is the maximum; try again soon",
                {"retry-after": "1"},
            )
        self.statistics.body_bytes += size

    def release_body(self, size: int) -> None:
        """Release memory that `reserve_body` has reserved for a request body."""
        self.statistics.body_bytes -= size

    def refuse(self, problem: Problem, path: str) -> Reply:
        """Make the HTTP error response for `problem`. Its format depends on the requested `path`."""
        return Reply.refusing(problem, path, self.access.ntfy_paths)

    def close_idle(self) -> None:
        """Close every connection that is between two requests, because the server is stopping."""
        for scope in self.idle:
            scope.cancel()


def _hypercorn_config(limits: HttpLimits) -> Config:
    """Return the settings for the classes that come from hypercorn, another HTTP server."""
    config = Config()
    config.accesslog = config.errorlog = None
    config.include_server_header = False
    config.h11_max_incomplete_size = limits.header_bytes_max
    config.websocket_ping_interval = limits.websocket_ping_interval_s
    config.websocket_max_message_size = limits.websocket_message_bytes_max
    return config
