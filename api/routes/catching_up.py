"""Keep a node that is still copying records from answering as if it had them all.

A record that the node holds is always served. "Not found" becomes 503 `catching-up`. Lists are served as
they are, with a warning, for clients that poll, unless the request says `Prefer: caught-up`.

A node that has had no room for records may lack them for a day. It answers all the same, with a warning.
So does a node that has dropped damaged records. A list that began without the warning breaks off instead.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from functools import wraps
from typing import ParamSpec

import trio
from quart import Blueprint, Response, current_app, request

from api.access.grant import Need, needs_of
from api.errors import Problem
from api.feeds.cursor import Position
from api.http.body import ListResponse
from api.http.reply import warning_header
from api.openapi.declare import TEXT, Parameter
from node.core import Core, StoreUnreadable

# Outlasts `ALONE_GRACE_S`, so that a lone node that has just started answers late instead of refusing.
HOLD_S = 3.0
POLL_S = 0.02

PREFER = Parameter(
    "Prefer", "header", "`caught-up`: refuse with `catching-up` while the list may be incomplete.", TEXT
)

_INCOMPLETE = {
    "full": "this node has had no room for some records, so the answer may be outdated or incomplete",
    "damaged": "this node has lost records to a damaged disk, so the answer may be outdated or incomplete",
}
# These routes answer from the registry, which a full store does not affect.
_FROM_REGISTRY = ("/v1/status", "/v1/checks", "/v1/pauses")

_NOT_READY = "this node is not ready, so the list may be incomplete; ask again when /readyz answers 200"
_LISTS = ("/listAllRecentData", "/v1/records", "/v1/files", "/v1/series")

_P = ParamSpec("_P")
_View = Callable[_P, Awaitable[Response]]


def warn_while_incomplete(routes: Blueprint, node: Core) -> None:
    """Make the whole application of `routes` warn its readers while the node lacks records."""

    @routes.after_app_request
    async def warn(response: Response) -> Response:
        if not node.ready and response.status_code < 400 and request.path in _LISTS and _is_read():
            response.headers.add("warning", warning_header(_NOT_READY))
        if is_incomplete(node) and (response.status_code < 400 or response.status_code == 404):
            if _is_read() and not request.path.startswith(_FROM_REGISTRY):
                cause = "full" if node.cluster.lacks_records else "damaged"
                response.headers.add("warning", warning_header(_INCOMPLETE[cause]))
                response.headers["dayfly-incomplete"] = cause
        elif isinstance(response, ListResponse):
            response.pieces = until_damage(node, response.pieces, node.damaged_total)
        return response


def _is_read() -> bool:
    return Need.READ in needs_of(current_app.view_functions.get(request.endpoint or ""))


def is_incomplete(node: Core) -> bool:
    return node.cluster.lacks_records or node.lacks_damaged


async def until_damage(node: Core, pieces: AsyncGenerator[bytes], known: int) -> AsyncGenerator[bytes]:
    """Yield the pieces of a list. Raise StoreUnreadable once more than `known` records were found damaged.

    It does not matter which reader found the damage, because the store drops the record for all of them.
    """
    async with aclosing(pieces):
        async for piece in pieces:
            if node.damaged_total > known:
                break
            yield piece
            del piece  # A retracted text must not stay in memory.
    if node.damaged_total > known:
        raise StoreUnreadable("a saved record is damaged, so this list may be incomplete")


async def require_ready(node: Core) -> None:
    """Wait through the first seconds after the start. Raises Problem if the node is then not ready."""
    with trio.move_on_at(node.started.s + HOLD_S):
        while not node.ready:  # noqa: ASYNC110 - readiness has no event
            await trio.sleep(POLL_S)
    if not node.ready:
        detail = "this node is still copying the records of its peers; ask another node, or again in a moment"
        raise Problem("catching-up", detail, {"retry-after": "1"})


async def require_comparable(node: Core, start: Position, checkpoint: str) -> None:
    """Raise Problem if a feed resumes at a checkpoint while the node copies records: all would differ."""
    if not start.reset or checkpoint in ("", "new"):
        return
    try:
        await require_ready(node)
    except Problem:
        # A node that only waits for its peers copies nothing, and may be the reader's last one.
        if node.cluster.linked():
            raise


async def await_registry(node: Core) -> None:
    """Wait through the first seconds after the start. It never refuses, because a report must not be lost."""
    with trio.move_on_at(node.started.s + HOLD_S):
        while node.http_urls and not node.cluster.registry.is_ready:  # noqa: ASYNC110 - it has no event
            await trio.sleep(POLL_S)


async def require_ready_if_preferred(node: Core) -> None:
    if not node.ready and "caught-up" in ",".join(request.headers.getlist("prefer")).lower():
        await require_ready(node)


def misses_need_ready(node: Core) -> Callable[[_View[_P]], _View[_P]]:
    """Decorate a view so that only a ready node says `not-found`. After a miss, the view may run again."""

    def decorate(view: _View[_P]) -> _View[_P]:
        @wraps(view)
        async def guarded(*args: _P.args, **kwargs: _P.kwargs) -> Response:
            if not node.ready:
                try:
                    return await view(*args, **kwargs)
                except Problem as problem:
                    if problem.code != "not-found":
                        raise
                await require_ready(node)
            return await view(*args, **kwargs)

        return guarded

    return decorate
