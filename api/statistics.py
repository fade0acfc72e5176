"""The counters of the HTTP server, shown at `/v1/node` and `/metrics`."""

from dataclasses import dataclass

from node.schema.node import UpstreamStatistics


@dataclass(slots=True)
class ServerStatistics:
    """The counters of one HTTP server. `connections_open`, its two parts and `body_bytes` are current
    values. All others count from the start of the server."""

    connections_open: int = 0
    # Closed without a slot, at the total limit or that of their address.
    connections_refused: int = 0
    # Ended by an unexpected exception, which is a bug.
    connections_failed: int = 0
    # Ended by a timeout.
    connections_cut: int = 0
    # Request bodies in memory now.
    body_bytes: int = 0
    # TLS handshakes.
    handshakes_failed: int = 0
    requests_unauthorized: int = 0
    # Requests refused by the rate limit.
    posts_limited: int = 0
    # None without `--ntfy-upstream`.
    upstream: UpstreamStatistics | None = None
    # The part of `connections_open` that does not count as requests, because it follows a feed.
    connections_subscribed: int = 0
    # Requests refused because other requests held all the slots or memory that they needed.
    requests_crowded: int = 0
    # The part of `connections_open` without a slot: idle, in a transfer, or queued behind a proxy.
    connections_without_slot: int = 0
    # Idle connections that were closed without notice, to make room for another.
    connections_displaced: int = 0
