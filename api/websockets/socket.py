"""The server's side of a WebSocket, directly on ASGI."""

from dataclasses import dataclass
from typing import Any, Final, cast

from hypercorn.typing import ASGIReceiveCallable, ASGISendCallable, ASGISendEvent, WebsocketScope

from api.http.body import client_address
from api.http.exchange import CATCH_UP, CUT, Exchange
from api.http.state import HeldMessages

# Close codes (RFC 6455 section 7.4). With GOING_AWAY, the reason is the cursor from which to resume.
GOING_AWAY: Final = 1001
UNSUPPORTED_DATA: Final = 1003
INVALID_TEXT: Final = 1007
POLICY_VIOLATION: Final = 1008
TOO_LARGE: Final = 1009
TRY_AGAIN_LATER: Final = 1013

# RFC 6455 section 5.5.
REASON_BYTES_MAX: Final = 123


@dataclass(frozen=True, slots=True)
class Closed(Exception):
    """Raise to close the WebSocket with this code and reason."""

    code: int
    reason: str


# Quart's own class turns an empty binary message into None, and its queue and signals take more CPU time for
# each message than all the rest of the work.
class Socket:
    """One client's WebSocket.

    Attributes:
        cut: whether the node closed the connection because the client did not read or had vanished.
        ping_interval_s: replaces the server's interval, if it is set before `accept`.
        send_now: sends complete frames without blocking.
    """

    def __init__(self, scope: WebsocketScope, receive: ASGIReceiveCallable, send: ASGISendCallable) -> None:
        self.cut = False
        self.is_accepted = False
        self.ping_interval_s: float | None = None
        self.send_now = Exchange.of(scope).send_now
        self._scope = scope
        self._receive = receive
        self._send = send
        self._held = HeldMessages(Exchange.of(scope).state, self.address)

    @property
    def scope(self) -> WebsocketScope:
        return self._scope

    @property
    def headers(self) -> list[tuple[bytes, bytes]]:
        """The handshake's headers, with names in lower case."""
        return list(self._scope["headers"])

    @property
    def path(self) -> str:
        return self._scope["path"]

    @property
    def query(self) -> bytes:
        return self._scope["query_string"]

    @property
    def address(self) -> str:
        return client_address(self._scope)

    async def accept(self) -> None:
        await self._receive()  # websocket.connect
        self.is_accepted = True
        accept: dict[str, object] = {"type": "websocket.accept", "subprotocol": None, "headers": []}
        await self._send(cast("ASGISendEvent", accept | {"ping_interval_s": self.ping_interval_s}))

    async def receive(self) -> str | bytes | None:
        """Return the next message, or None once the client has closed."""
        message = await self._receive()
        if message["type"] != "websocket.receive":
            if (event := cast("dict[str, Any]", message))["type"] == CATCH_UP:
                event["done"].set()
                return await self.receive()
            self.cut = message.get("reason") == CUT
            return None
        text = message["text"]
        return text if text is not None else message["bytes"] or b""

    async def send(self, frames: bytes) -> None:
        """Send complete frames, as `api.feeds.encodings.text_frame` makes them."""
        await self._send(cast("ASGISendEvent", {"type": "websocket.send", "frames": frames}))

    def hold(self, size: int) -> bool:
        """See `HeldMessages.resize`. The caller must end with 0."""
        return self._held.resize(size)

    async def drop(self) -> None:
        """End the connection without a close frame, which the client sees as a failure."""
        await self._send(cast("ASGISendEvent", {"type": "websocket.close", "drop": True}))

    async def close(self, code: int, reason: str) -> None:
        """A reason that is too long is truncated."""
        while len(reason.encode()) > REASON_BYTES_MAX:
            reason = reason[:-1]
        await self._send({"type": "websocket.close", "code": code, "reason": reason})
