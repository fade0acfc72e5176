"""The client side of a node: HTTP, WebSockets, the protocol adapters and the dashboard.

Which records are accepted is decided by admission, in `node`.
"""

from typing import TYPE_CHECKING

from api.access.rules import Access, Credentials
from api.feeds.hub import FeedLimits, Feeds
from api.http.limits import HttpLimits
from api.http.server import fit_to_files, serve
from api.http.tls import server_context
from api.statistics import ServerStatistics

if TYPE_CHECKING:
    from api.app import create_app, fast_routes, fast_topics
else:

    def __getattr__(name: str) -> object:
        # These are lazy, because `api.app` imports all applications, and a bare core needs none.
        if name in ("create_app", "fast_routes", "fast_topics"):
            from api import app

            return getattr(app, name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


__all__ = [
    "Access",
    "Credentials",
    "FeedLimits",
    "Feeds",
    "HttpLimits",
    "ServerStatistics",
    "create_app",
    "fast_routes",
    "fast_topics",
    "fit_to_files",
    "serve",
    "server_context",
]
