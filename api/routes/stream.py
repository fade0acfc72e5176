"""`/v1/stream`: a feed as server-sent events or NDJSON."""

from collections.abc import AsyncGenerator
from contextlib import aclosing

from quart import Blueprint, Response, request

from api.access.grant import Need, current_grant, needs
from api.feeds.cursor import PREFIX_PARAMETER, SINCE_PARAMETER
from api.feeds.encodings import FeedEvent, KeepAliveEvent, NdjsonEncoding, SseEncoding
from api.feeds.feed import Feed
from api.feeds.hub import Feeds, Reader
from api.http.body import Live, LiveResponse, client_address
from api.http.params import Query
from api.openapi.declare import NDJSON, SSE_EVENT, TEXT, Parameter, ResponseDoc, operation

SSE = "text/event-stream"

# `x-accel-buffering` stops nginx from delaying the stream.
_HEADERS = {"cache-control": "no-store", "x-accel-buffering": "no"}

_LAST_EVENT_ID = Parameter(
    "Last-Event-ID", "header", "Like `since`. If both are sent, this is used.", SINCE_PARAMETER.schema
)
_stream = operation(
    ResponseDoc(200, "Events, until the client disconnects.", {SSE: SSE_EVENT, NDJSON: TEXT}),
    parameters=(SINCE_PARAMETER, PREFIX_PARAMETER, _LAST_EVENT_ID),
    server_messages=(FeedEvent, KeepAliveEvent),
    example="curl -N '{node}/v1/stream?since=10m'",
)


def make_blueprint(feeds: Feeds) -> Blueprint:
    routes = Blueprint("stream", __name__)

    @routes.get("/v1/stream")
    @needs(Need.READ)
    @_stream
    async def stream() -> Response:
        """Receive an event whenever a record arrives, expires or is replaced.

        The answer is a stream of server-sent events, or of NDJSON if the client asks for it. It begins with
        the next event. With `since`, it begins with older records."""
        query = Query(request.query_string)
        position = feeds.position(query.get("since") or "now")
        if last_seen := request.headers.get("last-event-id"):
            position = feeds.position(last_seen)
        wants_ndjson = request.accept_mimetypes.best_match([SSE, NDJSON]) == NDJSON
        address, prefix = client_address(request.scope), query.get("prefix", "")
        current_grant().require_narrowed([prefix])

        def begin() -> Live:
            reader = feeds.open("ndjson" if wants_ndjson else "sse", address)
            encoding = NdjsonEncoding() if wants_ndjson else SseEncoding()
            feed = feeds.follow(position, prefix, encoding)

            def end(cut: bool) -> None:
                reader.close(cut_at=feed.cursor if cut else None)

            return Live(_pieces(reader, feed, encoding), end)

        return LiveResponse({**_HEADERS, "content-type": NDJSON if wants_ndjson else SSE}, begin)

    return routes


async def _pieces(
    reader: Reader, feed: Feed, encoding: NdjsonEncoding | SseEncoding
) -> AsyncGenerator[bytes]:
    yield encoding.keep_alive(feed.cursor)  # gives the client a cursor before the first event
    async with aclosing(reader.chunks(feed, reader.feeds.limits.keep_alive_s)) as chunks:
        async for data in chunks:
            yield data or encoding.keep_alive(feed.cursor)
            del data  # do not keep a text that may be retracted
