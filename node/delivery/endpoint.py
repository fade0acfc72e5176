"""POST to another system, in a thread. Redirects are not followed, because a request may hold a secret."""

import http.client
import math
import ssl
from collections.abc import Callable, Mapping
from contextlib import closing
from typing import NamedTuple
from urllib.parse import quote, urlsplit

import trio

from node.delivery.proxy import Route, proxy_for
from node.http_client.connection import send_request, url_auth
from node.http_client.retry_after import asked_pause_s
from node.version import VERSION


class Answer(NamedTuple):
    """A response: its status, the delay that `Retry-After` asks for, and the start of its body.

    With `is_from_proxy`, it may be the proxy's own.
    """

    status: int
    pause_s: float
    body: bytes
    is_from_proxy: bool = False

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300

    @property
    def words(self) -> str:
        return f"{self.status} {http.client.responses.get(self.status, '')}".strip()


class Endpoint:
    """An `http` or `https` URL. Raises ValueError if it is none.

    Args:
        timeout_s: for each step on the socket.
        threads: how many requests may be open. An abandoned one counts until it ends.
        wall_ms: the clock for a `Retry-After` that is a date, if the answer has no `Date`.
        context: without one, each request reads the system's certificates.
        is_strict: a request raises UnusableProxy rather than go around a proxy of an unknown kind.

    Attributes:
        headers: sent with each request.
        route: that of the latest request.
        has_connected: some request has got its connection, and so may have arrived.
    """

    def __init__(
        self,
        url: str,
        timeout_s: float = 20.0,
        threads: int = 4,
        wall_ms: Callable[[], int] = lambda: 0,
        context: ssl.SSLContext | None = None,
        is_strict: bool = False,
    ) -> None:
        parts = urlsplit(url)
        if not parts.hostname or parts.scheme not in ("http", "https"):
            raise ValueError("this is not an http or https URL")
        _ = parts.port  # raises if it is invalid
        self._context = context
        self._url = parts
        self._is_strict = is_strict
        self.route = Route(parts)
        target = parts.path or "/"
        if parts.query:
            target += f"?{parts.query}"
        self._target = quote(target, "/?%&=+:@,;!$'()*")
        self._timeout_s = timeout_s
        self._threads = trio.CapacityLimiter(threads)
        self._wall_ms = wall_ms
        self.has_connected = False
        self.headers = {"user-agent": f"dayfly/{VERSION}"}
        if parts.username or parts.password:
            self.headers |= url_auth(parts)

    async def post(
        self,
        body: bytes,
        headers: Mapping[str, str],
        *,
        path: str = "",
        method: str = "POST",
        read_bytes: int = 0,
        refusal_bytes: int = 0,
        connect_s: float = math.inf,
    ) -> Answer:
        """Post `body`, and return the answer. Raises OSError or HTTPException if there is none.

        `path` replaces that of the URL, and `read_bytes` says how much of the answer's body to read.
        `refusal_bytes` does that for a refusal alone. With an empty `method` nothing is sent, and a
        connection counts as the answer 204.

        `connect_s` limits resolving, connecting and the TLS handshake together. A connection that comes about
        later stays unused, because the caller may have let somebody else send by then.
        """
        route = self.route = Route(self._url, await proxy_for(self._url, is_strict=self._is_strict))
        target, for_proxy = route.addressed(path or self._target)
        wall_ms = self._wall_ms()  # a node's clock cannot be read in another thread
        connecting = trio.move_on_after(connect_s)

        def is_in_time() -> bool:
            connecting.relative_deadline = math.inf
            return not connecting.cancel_called

        def ask() -> Answer:
            with closing(route.connection(self._timeout_s, self._context)) as connection:
                connection.connect()
                if connect_s < math.inf and not trio.from_thread.run_sync(is_in_time):
                    raise TimeoutError
                self.has_connected = True
                if not method:
                    return Answer(http.client.NO_CONTENT, 0.0, b"")
                send_request(connection, method, target, body, {**self.headers, **for_proxy, **headers})
                with connection.getresponse() as response:
                    start = _start_of(response, read_bytes, refusal_bytes)
                    return Answer(
                        response.status, asked_pause_s(response, wall_ms), start, route.is_forwarded
                    )

        with connecting:
            return await trio.to_thread.run_sync(ask, abandon_on_cancel=True, limiter=self._threads)
        raise TimeoutError(f"no connection within {connect_s:g} s")


def _start_of(response: http.client.HTTPResponse, read_bytes: int, refusal_bytes: int) -> bytes:
    """Return the start of the body. The status of a refusal counts even if its body breaks off."""
    if response.status >= 300 and refusal_bytes:
        try:
            return response.read(refusal_bytes)
        except OSError, http.client.HTTPException:
            return b""
    return response.read(read_bytes) if read_bytes else b""
