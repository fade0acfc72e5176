"""POST to another system, in a thread. Redirects are not followed, because a request may hold a secret."""

import http.client
import math
import ssl
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from typing import NamedTuple
from urllib.parse import quote, urlsplit

import trio

from node.client.connection import http_connection, url_auth
from node.client.request import asked_pause_s
from node.delivery.sink import Failure
from node.version import VERSION


class Answer(NamedTuple):
    """`pause_s` is what `Retry-After` asks for."""

    status: int
    pause_s: float
    body: bytes

    @property
    def words(self) -> str:
        return f"{self.status} {http.client.responses.get(self.status, '')}".strip()

    def failure(self) -> Failure | None:
        """Return None for 2xx. Only 429 and 5xx are worth a retry."""
        if 200 <= self.status < 300:
            return None
        return Failure(f"it answered {self.words}", final=self.status != 429 and self.status < 500)


class Endpoint:
    """An `http` or `https` URL. Raises ValueError if it is none.

    Args:
        timeout_s: for each step on the socket.
        threads: how many requests may be open. An abandoned one counts until it ends.
        wall_ms: the clock for a `Retry-After` that is a date, if the answer has no `Date`.
        context: without one, each request reads the system's certificates.

    Attributes:
        headers: sent with each request.
    """

    def __init__(
        self,
        url: str,
        timeout_s: float = 20.0,
        threads: int = 4,
        wall_ms: Callable[[], int] = lambda: 0,
        context: ssl.SSLContext | None = None,
    ) -> None:
        parts = self._url = urlsplit(url)
        if not parts.hostname or parts.scheme not in ("http", "https"):
            raise ValueError("this is not an http or https URL")
        _ = parts.port  # raises if it is invalid
        self._context = context
        self._target = quote((parts.path or "/") + (parts.query and f"?{parts.query}"), "/?%&=+:@,;!$'()*")
        self._timeout_s = timeout_s
        self._threads = trio.CapacityLimiter(threads)
        self._wall_ms = wall_ms
        self.headers = {"user-agent": f"dayfly/{VERSION}"}
        if parts.username or parts.password:
            self.headers |= url_auth(parts)

    async def post(
        self,
        body: bytes,
        headers: Mapping[str, str],
        *,
        path: str = "",
        read_bytes: int = 0,
        connect_s: float = math.inf,
    ) -> Answer:
        """`path` replaces that of the URL. Raises OSError or HTTPException if there is no answer.

        `connect_s` limits resolving, connecting and the TLS handshake together. A connection that comes about
        later stays unused, because the caller may have let somebody else send by then.
        """
        wall_ms = self._wall_ms()  # a node's clock cannot be read in another thread
        connecting = trio.move_on_after(connect_s)

        def is_in_time() -> bool:
            connecting.relative_deadline = math.inf
            return not connecting.cancel_called

        def ask() -> Answer:
            with closing(http_connection(self._url, self._timeout_s, self._context)) as connection:
                connection.connect()
                if connect_s < math.inf and not trio.from_thread.run_sync(is_in_time):
                    raise TimeoutError
                with suppress(ConnectionError):  # the receiver may refuse a large body before it has read all
                    connection.request("POST", path or self._target, body, {**self.headers, **headers})
                with connection.getresponse() as response:
                    start = response.read(read_bytes) if read_bytes else b""
                    return Answer(response.status, asked_pause_s(response, wall_ms), start)

        with connecting:
            return await trio.to_thread.run_sync(ask, abandon_on_cancel=True, limiter=self._threads)
        raise TimeoutError(f"no connection within {connect_s:g} s")
