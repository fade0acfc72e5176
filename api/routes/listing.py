"""`GET /v1/records`: pages of JSON or streamed NDJSON, with long polling. The list of files shares this code.

`lock` is the one of `Selection.records`.
"""

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, closing
from dataclasses import replace
from typing import NamedTuple

import msgspec
import trio
from quart import Blueprint, Response, request

from api.access.grant import Need, current_grant, needs
from api.errors import Problem
from api.feeds.cursor import BEFORE_PARAMETER, SINCE_PARAMETER, Position, make_cursor
from api.feeds.encodings import RecordView, record_view
from api.feeds.hub import Feeds
from api.http.body import ListResponse, client_address, watching
from api.http.params import PREFIX_OF_IDS, WAIT_FOR_RECORDS, Query, parse_limit, parse_wait_s
from api.http.reply import LISTED, json_response, listing_headers, not_modified
from api.openapi.declare import JSON, NDJSON, NOT_MODIFIED, TEXT, Parameter, ResponseDoc, operation
from api.routes.catching_up import PREFER, require_ready_if_preferred
from api.routes.selection import Selection
from node.core import Core
from node.schema.json_lines import encode_line
from validator import Record

PAGE_RECORDS_DEFAULT = 100
PAGE_RECORDS_MAX = 1000

# A page stays in memory until it is read, and 480 clients may not read.
PAGE_BYTES_MAX = 1024 * 1024

# NDJSON is streamed, so it needs no real limit.
NDJSON_RECORDS_MAX = 10**9 - 1

# Searching 2,400 characters for 1,000 can take 0.5 ms (measured).
SEARCH_CHARS_MAX = 256

PIECE_BYTES = 64 * 1024

_LIMITS = {JSON: (PAGE_RECORDS_DEFAULT, PAGE_RECORDS_MAX), NDJSON: (NDJSON_RECORDS_MAX, NDJSON_RECORDS_MAX)}


class PageView(msgspec.Struct, frozen=True, omit_defaults=True):
    """A page of records. To get the next page, send `next` as the parameter `since`, or as `before` if you
    sent `before`. `more` is true if the next page already has records. `reset` is true if the cursor that you
    sent was not valid any more. The list then begins again.

    `retracted` has the ids of texts that clients have retracted since your cursor. Delete your copies of
    them."""

    records: list[RecordView]
    next: str
    more: bool
    reset: bool
    retracted: list[str] = []


class ListKind(NamedTuple):
    """How a route renders its list.

    Attributes:
        view: takes the node, the record, its cursor and its source.
        page: takes the fields of `PageView`.
    """

    view: Callable[[Core, Record, str, str], msgspec.Struct]
    page: Callable[..., msgspec.Struct]
    only_files: bool = False


class _Page(NamedTuple):
    views: list[msgspec.Struct]
    next: str
    more: bool
    reset: bool
    retracted: list[str]


_LIMIT = Parameter(
    "limit",
    "query",
    f"Maximum number of records. By default, a page has {PAGE_RECORDS_DEFAULT}, and NDJSON has no limit.",
    {"type": "integer", "minimum": 1, "maximum": PAGE_RECORDS_MAX},
)
_SEARCH = Parameter(
    "search",
    "query",
    "Send only records with this text in their id, title or text. Upper and lower case are the same.",
    {"type": "string", "maxLength": SEARCH_CHARS_MAX},
)
_NEWEST = Parameter(
    "newest",
    "query",
    "With 1, a series is listed only by its current value, and `prefix` also matches the names of series.",
    {"type": "string", "enum": ["0", "1"]},
)
LIST_PARAMETERS = (SINCE_PARAMETER, BEFORE_PARAMETER, PREFIX_OF_IDS, _SEARCH, _LIMIT, WAIT_FOR_RECORDS)
_list = operation(
    ResponseDoc(200, "A page, or one `RecordView` on each line.", {JSON: PageView, NDJSON: TEXT}, LISTED),
    NOT_MODIFIED,
    problems=("catching-up",),
    parameters=(*LIST_PARAMETERS, _NEWEST, PREFER),
    example="curl '{node}/v1/records?search=hello&before=now&limit=20'",
)


def make_blueprint(feeds: Feeds) -> Blueprint:
    routes = Blueprint("listing", __name__)
    lock = trio.Lock()

    @routes.get("/v1/records")
    @needs(Need.READ)
    @_list
    async def list_records() -> Response:
        """List records in the order in which they arrived at this node, or find some of them.

        The answer is a page of JSON, or NDJSON if the client asks for that."""
        return await answer_list(feeds, lock, ListKind(record_view, PageView))

    return routes


def listing_type() -> str:
    return NDJSON if request.accept_mimetypes.best_match([JSON, NDJSON]) == NDJSON else JSON


async def answer_list(feeds: Feeds, lock: trio.Lock, of: ListKind) -> Response:
    await require_ready_if_preferred(feeds.node)
    kind = listing_type()
    query = Query(request.query_string)
    limit = parse_limit(query.get("limit"), *_LIMITS[kind])
    selection = replace(_selection(feeds, query, tombstones=kind == JSON), only_files=of.only_files)
    listing = Listing(feeds, selection, lock, of)
    wait = query.get("wait")
    wait_s = parse_wait_s("wait", wait) if wait else 0.0
    if wait_s:
        await listing.wait_for_record(wait_s)
    headers = _headers(feeds.node, listing.selection.position, kind)
    if of.only_files:
        del headers["etag"]  # this list also changes when a chunk arrives
    elif not wait_s and (unchanged := not_modified(headers)):
        return unchanged
    if kind == JSON:
        return json_response(of.page(*await listing.page(limit)), headers)
    return ListResponse(headers, listing.lines(limit))


def _selection(feeds: Feeds, query: Query, *, tombstones: bool) -> Selection:
    position = feeds.position(query.get("since"), query.get("before"))
    search = query.get("search", "")
    if len(search) > SEARCH_CHARS_MAX:
        raise Problem("bad-request", f"search is too long; use at most {SEARCH_CHARS_MAX} characters")
    if position.before_seq is not None and query.get("wait"):
        raise Problem("bad-request", "wait works only without before; use since to wait for new records")
    tombstones = tombstones and position.before_seq is None
    if (newest := query.get("newest", "0")) not in ("0", "1"):
        raise Problem("bad-request", f"newest must be 0 or 1, not {newest[:40]!r}")
    return Selection(
        position,
        current_grant().require_narrowed(query.prefixes()),
        search.casefold(),
        tombstones,
        backlog=feeds.backlog,
        only_newest=newest == "1",
        readable=current_grant().read,
    )


def _headers(node: Core, position: Position, kind: str) -> dict[str, str]:
    # The tag changes when the node restarts, because the cursors in the list change too.
    tag = f"{node.arrivals_tag()}-{position.floor_ms}-{kind}"
    return {**listing_headers(tag), "content-type": kind, "vary": "Accept"}


class Listing:
    def __init__(self, feeds: Feeds, selection: Selection, lock: trio.Lock, of: ListKind) -> None:
        self._of = of
        self.selection = selection
        self._feeds = feeds
        self._node = feeds.node
        self._lock = lock

    async def page(self, limit: int) -> _Page:
        position, size, more = self.selection.position, 0, False
        records, retracted = list[msgspec.Struct](), list[str]()
        seq = position.after_seq if position.before_seq is None else position.before_seq
        async with aclosing(self.selection.records(self._node, self._lock)) as found:
            async for next_seq, record in found:
                if record is not None:
                    if len(records) + len(retracted) == limit or size > PAGE_BYTES_MAX:
                        more = True
                        break
                    if record.is_tombstone:
                        retracted.append(record.id)
                    else:
                        records.append(self._view(next_seq, record))
                        size += len(record.raw.encode())
                seq = next_seq
        return _Page(records, self._cursor(seq), more, position.reset, retracted)

    async def lines(self, limit: int) -> AsyncGenerator[bytes]:
        lines: list[bytes] = []
        count = size = 0
        async with aclosing(self.selection.records(self._node, self._lock)) as found:
            async for seq, record in found:
                if record is not None:
                    view = self._view(seq, record)
                    lines.append(encode_line(view) + b"\n")
                    size += len(lines[-1])
                    count += 1
                # An empty piece lets the server notice that the client has gone.
                if record is None or size > PIECE_BYTES or count == limit:
                    yield b"".join(lines)
                    lines, size = [], 0
                if count == limit:
                    break
        if lines:
            yield b"".join(lines)

    async def wait_for_record(self, wait_s: float) -> None:
        """Long poll: wait until there is a record to list. The list then begins with it."""
        ended = False

        def end(_cut: bool) -> None:
            nonlocal ended
            # A client that has stopped sending is usually gone. Do not count it as an open feed any longer.
            ended = True
            reader.notify()

        if await self._skip():
            return
        reader = self._feeds.open("poll", client_address(request.scope), len(self.selection.prefixes))
        reader.watch(self.selection.prefixes)
        reader.notify()  # a record may have come while `_skip` let other tasks run
        with closing(reader), trio.move_on_after(wait_s):
            async with watching(request.scope, end):
                while not (ended or self._feeds.closing):
                    await reader.wait_for_wakeup()
                    reader.reset_wakeup()
                    if await self._skip():
                        break

    async def _skip(self) -> bool:
        """Advance past records that do not match. Return whether one matches."""
        page = await self.page(0)  # always empty
        before, position = self.selection.position, self._feeds.position(page.next)
        position = replace(position, reset=page.reset, quiet_until=before.quiet_until)
        self.selection = replace(self.selection, position=position)
        return page.more

    def _view(self, seq: int, record: Record) -> msgspec.Struct:
        return self._of.view(self._node, record, self._cursor(seq), self._feeds.source(seq))

    def _cursor(self, seq: int) -> str:
        position = self.selection.position
        return make_cursor(self._node.boot, seq, position.floor_ms, position.start_ms)
