"""WebSocket routing. An error is an HTTP response before the handshake, and a close frame after it."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from hypercorn.typing import ASGIReceiveCallable, ASGISendCallable, WebsocketScope
from quart import Blueprint, Response
from quart_trio import QuartTrio
from quart_trio.asgi import TrioASGIWebsocketConnection

from api.access.grant import Need, current_grant, needs, require_declared
from api.access.policy import Exemption, exempt
from api.access.rules import Access
from api.errors import Problem, unreadable
from api.feeds.encodings import FeedEvent, RecordsEvent
from api.feeds.hub import Feeds
from api.http.exchange import Exchange
from api.http.reply import send_handshake_refusal
from api.openapi.declare import ResponseDoc, operation
from api.routes.stream import AUTH_PARAMETER
from api.websockets.json_socket import ClientMessage, PostAnswer, SocketAnswer, serve_json
from api.websockets.socket import TRY_AGAIN_LATER, Closed, Socket
from node.core import StoreUnreadable

SocketHandler = Callable[[Socket], Awaitable[None]]

UPGRADED: Final = ResponseDoc(101, "The WebSocket is open.")
UPGRADE_PROBLEMS: Final = ("upgrade-required", "bad-origin")


class SocketRoutes:
    """The WebSocket paths that the protocols have registered. Their handlers bypass Quart."""

    def __init__(self) -> None:
        self.by_path: dict[str, SocketHandler] = {}
        self._by_rule: list[tuple[Callable[[str], bool], SocketHandler]] = []

    def add(self, path: str, handler: SocketHandler) -> None:
        self.by_path[path] = handler

    def add_matching(self, matches: Callable[[str], bool], handler: SocketHandler) -> None:
        self._by_rule.append((matches, handler))

    def find(self, path: str) -> SocketHandler | None:
        matching = (handler for matches, handler in self._by_rule if matches(path))
        return self.by_path.get(path) or next(matching, None)


def make_blueprint(feeds: Feeds, access: Access, sockets: SocketRoutes) -> Blueprint:
    """Register `/v1/ws`. Its HTTP route only documents the WebSocket and refuses plain requests."""
    any_right = needs(Need.READ, Need.POST, Need.RETRACT)
    sockets.add("/v1/ws", any_right(partial(serve_json, feeds, access)))
    routes = Blueprint("websockets", __name__)

    @routes.get("/v1/ws")
    @any_right
    @exempt(Exemption.AUTH_IN_QUERY)
    @operation(
        UPGRADED,
        problems=UPGRADE_PROBLEMS,
        client_messages=(ClientMessage,),
        server_messages=(SocketAnswer, PostAnswer, FeedEvent, RecordsEvent),
        parameters=(AUTH_PARAMETER,),
    )
    async def json_socket() -> Response:
        """Post records and receive new ones over a WebSocket, with JSON in both directions."""
        raise upgrade_required()

    return routes


# RFC 9110 section 15.5.22.
def upgrade_required() -> Problem:
    headers = {"upgrade": "websocket", "connection": "upgrade"}
    return Problem("upgrade-required", "connect to this route with a WebSocket client", headers)


class LiveWebSocket(TrioASGIWebsocketConnection):
    """Dispatches a WebSocket to its registered handler, or else to Quart."""

    # Quart creates one such object for each request, but supplies only `app` and `scope`. `create_app`
    # supplies `sockets` with `functools.partial`.
    def __init__(self, sockets: SocketRoutes, app: QuartTrio, scope: WebsocketScope) -> None:
        super().__init__(app, scope)
        self._sockets = sockets

    async def __call__(self, receive: ASGIReceiveCallable, send: ASGISendCallable) -> None:
        serve = self._sockets.find(self.scope["path"])
        if serve is None:
            await super().__call__(receive, send)
            return
        socket = Socket(self.scope, receive, send)
        try:
            require_declared(serve, current_grant())
            await _serve(serve, socket)
        except* Problem as problems:  # exception groups, because the functions start tasks
            refuse = Exchange.of(self.scope).state.refuse
            await send_handshake_refusal(refuse(_first(problems), self.scope["path"]), send)
        except* Closed as closed:
            end = _first(closed)
            await socket.close(end.code, end.reason)


async def _serve(serve: SocketHandler, socket: Socket) -> None:
    """Run a handler, and tell the client if the disk cannot be read."""
    try:
        await serve(socket)
    except* StoreUnreadable as failed:
        if not socket.is_accepted:
            raise unreadable(failed) from None
        await socket.close(TRY_AGAIN_LATER, str(unreadable(failed)))


def _first[E: Exception](group: BaseExceptionGroup[E]) -> E:
    leaf = group.exceptions[0]
    return _first(leaf) if isinstance(leaf, BaseExceptionGroup) else leaf
