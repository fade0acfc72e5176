"""Defences against cross-site requests and DNS rebinding, and CORS for allowed origins.

Any web page can make a browser send requests to a node on localhost or the LAN. Header names and allowed
hosts are in lower case, methods in upper case.
"""

import ipaddress
import re
from collections.abc import Iterable
from functools import lru_cache

from api.errors import Problem

# The cache of `Host` verdicts saves 6 µs a request, and takes up to 1 MiB.
HOSTS_KEPT = 64

# Other sites may use these: browsers do not show them the response.
SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})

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
    """Refuse an unknown `Host` (RFC 9110 section 7.4) or a foreign `Origin` (RFC 6455 section 10.2).

    IP addresses and localhost are always allowed as hosts.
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
    # name of that site as Host. So the node answers only to names that no site on the internet can own.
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
        and not (is_own_origin(origins[0], host) or origins[0] in origins_allowed)
    ):
        return Problem(
            "bad-origin",
            f"web pages of other sites ({origins[0][:256]!r}) cannot use this node;"
            " to allow one, start the node with --http-origin or DAYFLY_HTTP_ORIGIN set to that address",
        )
    return None


def check_posting_get(
    headers: Iterable[tuple[bytes, bytes]], origins_allowed: frozenset[str]
) -> Problem | None:
    """Refuse a GET that posts, if another site may have caused it, for example with `<img>`.

    A browser must prove its source with `Origin` or `Sec-Fetch-Site` (W3C Fetch Metadata Request Headers,
    sections 2.3 and 3).
    """
    sent = dict(headers)
    if sent.get(b"origin", b"").decode("latin-1") in origins_allowed:
        return None
    # A page cannot change the User-Agent. Other programs that imitate a browser's say `compatible`.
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
        "a web page of another site may have sent this request; use POST, or a program that is not a browser",
    )


def cors_headers(
    headers: Iterable[tuple[bytes, bytes]], origins_allowed: frozenset[str]
) -> list[tuple[bytes, bytes]]:
    """Fetch Standard, section 3.3."""
    sent = dict(headers)
    origin = sent.get(b"origin", b"")
    if origin.decode("latin-1") not in origins_allowed:
        return []
    allow = [(b"access-control-allow-origin", origin), (b"vary", b"Origin")]
    if b"access-control-request-method" in sent:  # preflight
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


@lru_cache(HOSTS_KEPT)
def name_of(host: bytes) -> str:
    """Return the name in a `Host` header, in the form of the allowed hosts."""
    return (_split(host.decode("latin-1")) or ("", None))[0]


def port_of(host: str) -> int | None:
    """Return the port in a `Host` header, if it has one."""
    return (_split(host) or ("", None))[1]


def is_own_origin(origin: str, host: str) -> bool:
    match = _ORIGIN.fullmatch(origin)
    if match is None:  # the origin is "null", a browser extension or a local file
        return False
    scheme_port = _DEFAULT_PORTS[match[1]]
    page, node = _split(match[2]), _split(host)
    if page is None or node is None:
        return False
    return (page[0], page[1] or scheme_port) == (node[0], node[1] or scheme_port)


def _split(authority: str) -> tuple[str, int | None] | None:
    """Return host and port, or None if `authority` is malformed."""
    match = _AUTHORITY.fullmatch(authority)
    if match is None:
        return None
    return match[1].lower().removesuffix("."), int(match[2]) if match[2] else None
