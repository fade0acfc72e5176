"""Refuse requests to this node that come from web pages of other sites.

A web page of any site can make a browser send requests to a node on localhost or in the local network. The
headers `Host` and `Origin` show where a request comes from.
"""

import ipaddress
import re
from collections.abc import Iterable
from functools import lru_cache

from api.errors import Problem

# This saves 6 µs for each request, and takes up to 1 MiB of memory.
HOSTS_KEPT = 64
"""The size of the cache that remembers which `Host` headers are allowed."""

SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
"""HTTP methods that change nothing. Web pages of other sites may use them, but browsers do not show the
answers to such pages."""

_AUTHORITY = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[^\[\]:/?#@\s]+)(?::([0-9]{1,5}))?", re.ASCII)
_ORIGIN = re.compile(r"(https?)://(.+)", re.ASCII)
_DEFAULT_PORTS = {"http": 80, "https": 443}


def check_host_and_origin(
    headers: Iterable[tuple[bytes, bytes]],
    method: str,
    is_websocket: bool,
    hosts_allowed: frozenset[str],
    origins_allowed: frozenset[str] = frozenset(),
) -> Problem | None:
    """Check that a request is meant for this node, and was not sent by a web page of another site.

    Args:
        headers: pairs of a name in lower case and a value.
        method: the HTTP method, in upper case.
        is_websocket: whether this is a WebSocket handshake.
        hosts_allowed: the host names under which clients may reach the node, in lower case. IP addresses and
            localhost are always allowed.
        origins_allowed: the origins of other sites whose pages may use the node.

    Returns:
        the error to answer with, or None if the request is allowed.

    Source:
        RFC 6455 section 10.2 (Origin), RFC 9110 section 7.4 (421).
    """
    hosts: list[str] = []
    origins: list[str] = []
    for name, value in headers:
        if name == b"host":
            hosts.append(value.decode("latin-1"))
        elif name == b"origin":
            origins.append(value.decode("latin-1"))
    if len(hosts) > 1 or len(origins) > 1:
        return Problem("bad-request", "the request has more than one Host or Origin header; send one of each")
    # Health checks over HTTP/1.0 may send no Host. They send no Origin either, and browsers always send Host.
    host = hosts[0] if hosts else ""
    # With DNS rebinding, the browser believes that the node belongs to the attacker's site, and sends the
    # name of that site as Host. So the node answers only to names that no attacker can own.
    if hosts and not _answers_to(host, hosts_allowed):
        return Problem(
            "bad-host",
            f"this node does not answer to the host name {host[:256]!r};"
            " use its IP address, or start it with --http-host and this name",
        )
    # Browsers send the origin of the page with each request that can change something, and with each
    # WebSocket handshake. Other programs send no Origin.
    if (
        origins
        and (is_websocket or method not in SAFE_METHODS)
        and not (_same_origin(origins[0], host) or origins[0] in origins_allowed)
    ):
        return Problem(
            "bad-origin",
            f"web pages of other sites ({origins[0][:256]!r}) cannot use this node;"
            " to allow one, start the node with --http-origin",
        )
    return None


def check_posting_get(
    headers: Iterable[tuple[bytes, bytes]], origins_allowed: frozenset[str]
) -> Problem | None:
    """Refuse a GET request that posts a record, if a web page of another site may have sent the request.

    Any page can cause a GET request, for example with an `<img>` tag. So a browser must show in the header
    `Sec-Fetch-Site` or `Origin` that the request comes from an allowed source.

    Source:
        W3C Fetch Metadata Request Headers, section 2.3 and 3.
    """
    sent = dict(headers)
    if sent.get(b"origin", b"").decode("latin-1") in origins_allowed:
        return None
    # A page cannot change what its browser is called. Other programs that begin like a browser say that they
    # are `compatible`.
    agent = sent.get(b"user-agent", b"")
    is_browser = agent.startswith(b"Mozilla/5.0 (") and not agent.startswith(b"Mozilla/5.0 (compatible")
    is_browser = is_browser and b"PowerShell/" not in agent
    # For an image, a browser sends no `Origin`. It sends `Sec-Fetch-Site` only over HTTPS or to its own
    # machine. Without that header the source is unknown, so the browser is refused.
    site = sent.get(b"sec-fetch-site", b"cross-site" if is_browser else b"none")
    if site in (b"none", b"same-origin"):
        return None
    return Problem(
        "bad-origin",
        "a web page of another site may have sent this request; use POST, or a program that is no browser",
    )


def cors_headers(
    headers: Iterable[tuple[bytes, bytes]], origins_allowed: frozenset[str]
) -> list[tuple[bytes, bytes]]:
    """Return the headers that let a web page of an allowed site read the answer to its request.

    Source:
        Fetch Standard, section 3.3 (CORS protocol).
    """
    sent = dict(headers)
    origin = sent.get(b"origin", b"")
    if origin.decode("latin-1") not in origins_allowed:
        return []
    allow = [(b"access-control-allow-origin", origin), (b"vary", b"Origin")]
    if b"access-control-request-method" in sent:  # the browser asks whether the page may send its request
        allow.append((b"access-control-allow-methods", b"GET, HEAD, POST, PUT, PATCH, DELETE"))
        allow.append((b"access-control-allow-headers", sent.get(b"access-control-request-headers", b"*")))
    else:  # uploads and downloads of files have their state in headers
        allow.append((b"access-control-expose-headers", b"*"))
    return allow


@lru_cache(HOSTS_KEPT)
def _answers_to(host: str, hosts_allowed: frozenset[str]) -> bool:
    authority = _split(host)
    if authority is None:
        return False
    name = authority[0]
    if name == "localhost" or name.endswith(".localhost") or name in hosts_allowed:
        return True
    try:
        ipaddress.ip_address(name.strip("[]"))
    except ValueError:
        return False
    return True


def _same_origin(origin: str, host: str) -> bool:
    match = _ORIGIN.fullmatch(origin)
    if match is None:  # the origin is "null", a browser extension or a local file
        return False
    scheme_port = _DEFAULT_PORTS[match[1]]
    page, node = _split(match[2]), _split(host)
    if page is None or node is None:
        return False
    return (page[0], page[1] or scheme_port) == (node[0], node[1] or scheme_port)


def _split(authority: str) -> tuple[str, int | None] | None:
    """Return the host name and the port of an address such as `example.org:80`.

    The port is None if the address has none. The result is None if the address is malformed.
    """
    match = _AUTHORITY.fullmatch(authority)
    if match is None:
        return None
    return match[1].lower().removesuffix("."), int(match[2]) if match[2] else None
