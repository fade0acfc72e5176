"""Which proxy leads to a URL, by `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`.

These rules are for destinations. A node may have the variables for other programs, and still reach its
receiver directly. So private addresses never go to the proxy, and what it does not pass on goes direct.

Buckets do not follow these rules: obstore reads the variables itself, and exempts only `NO_PROXY`.
"""

import http.client
import socket
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from ipaddress import ip_address, ip_network
from typing import Final
from urllib.parse import SplitResult, urlsplit
from urllib.request import getproxies_environment

import trio

from node.delivery.endpoint import Answer
from node.http_client.untrusted import why_untrusted

# Where a proxy is the only way out, the resolver may never answer.
RESOLVE_S: Final = 1.0

# A silent proxy must leave time for the direct way.
PROXY_CONNECT_S_MAX: Final = 8.0

# Makes one request, through this proxy or directly, and may take so many seconds to connect.
Request = Callable[[SplitResult | None, float], Awaitable[Answer]]


class UnusableProxy(Exception):
    """The message names the variable, but not its value, which can hold a password."""


async def request_by_any_way(url: SplitResult, request: Request, connect_s: float) -> Answer:
    """Make the request through the proxy, if there is one for `url`, and else or after its failure directly.

    Raises OSError or HTTPException if neither way gives an answer.
    """
    try:
        proxy = await proxy_for(url)
    except UnusableProxy as unusable:
        try:
            return await request(None, connect_s)
        except OSError as direct:
            raise OSError(f"{unusable}; direct: {cause_of(direct)}") from None
    if proxy is None:
        return await request(None, connect_s)
    try:
        answer = await request(proxy, min(connect_s, PROXY_CONNECT_S_MAX))
    except (OSError, ValueError, http.client.HTTPException) as through_proxy:
        try:
            return await request(None, connect_s)
        except OSError as direct:
            raise OSError(
                f"through the proxy: {cause_of(through_proxy)}; direct: {cause_of(direct)}"
            ) from None
    if url.scheme == "https" or answer.is_success or answer.pause_s or answer.status == 429:
        return answer
    # Without a tunnel, a refusal by the proxy looks like one by the receiver.
    try:
        return await request(None, connect_s)
    except OSError:
        return answer._replace(is_from_proxy=True)


def cause_of(error: Exception) -> str:
    """Return why there was no answer. The text of any error but an OSError can quote the request."""
    if not isinstance(error, OSError):
        return type(error).__name__
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate verify failed: {why_untrusted(error)}"
    text = error.strerror or str(error)
    if text.startswith("Tunnel connection failed: "):  # after the status come the proxy's own words
        return f"it answered {text.split()[3]}"
    return text


async def proxy_for(url: SplitResult) -> SplitResult | None:
    """Return the proxy for an http or https URL, or None if the request goes direct. Raises UnusableProxy."""
    variables = getproxies_environment()
    kind = url.scheme if variables.get(url.scheme) else "all"
    value = variables.get(kind)
    if not value:
        return None
    host = (url.hostname or "").rstrip(".")
    exceptions = variables.get("no", "").lower().replace(",", " ").split()
    if any(_is_excepted(host, url.port, each) for each in exceptions) or await _is_private(host):
        return None
    with suppress(ValueError):
        proxy = urlsplit(value if "://" in value else f"http://{value}")
        if proxy.scheme == "http" and proxy.hostname and proxy.port != 0:
            return proxy
    raise UnusableProxy(f"{kind.upper()}_PROXY was not used, because a proxy must be http://HOST:PORT")


def _is_excepted(host: str, port: int | None, exception: str) -> bool:
    """Return whether an entry of `NO_PROXY` covers the host. It is `*`, a network, or `DOMAIN[:PORT]`."""
    with suppress(ValueError):
        return ip_address(host) in ip_network(exception, strict=False)
    domain = exception.lstrip("*.").removesuffix(f":{port}")
    return exception == "*" or host == domain or host.endswith(f".{domain}")


async def _is_private(host: str) -> bool:
    """Return whether the host is, or resolves to, an address that is not on the internet."""
    with suppress(ValueError):
        return not ip_address(host).is_global
    with trio.move_on_after(RESOLVE_S), suppress(OSError):
        # A lookup that hangs must not take one of the threads that the node shares.
        found = await trio.to_thread.run_sync(
            socket.getaddrinfo, host, None, abandon_on_cancel=True, limiter=trio.CapacityLimiter(1)
        )
        return any(not ip_address(address[0]).is_global for *_, address in found)
    return host == "localhost"
