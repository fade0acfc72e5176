"""Buffered responses, for Quart, the fast path and refusals alike, and conditional requests."""

from collections.abc import Awaitable, Callable, Container, Mapping
from functools import partial
from hashlib import sha256
from typing import Final, NamedTuple

import msgspec
from hypercorn.typing import ASGISendCallable, HTTPScope
from quart import Response, request

from api.access.grant import current_grant
from api.errors import (
    CAUSE_CHARS_MAX,
    ORIGINAL_PATHS,
    PROBLEM_JSON,
    Problem,
    SiteProblem,
    problem_json,
    render_ntfy,
)
from api.legacy_errors import render_legacy
from node.schema.json_lines import encode_line


class Reply(NamedTuple):
    """A complete response. Header names are in lower case."""

    status: int
    headers: dict[str, str]
    body: bytes

    def response(self) -> Response:
        return Response(self.body, self.status, self.headers)

    @classmethod
    def refusing(cls, problem: Problem, path: str, ntfy_paths: Container[str] = ()) -> Reply:
        """Format an error as the clients of `path` expect it."""
        if isinstance(problem, SiteProblem):
            rendered = problem.render()
        elif problem.ntfy or path in ntfy_paths:
            rendered = render_ntfy(problem, path)
        else:
            rendered = render_legacy(problem, path) or (problem.status, PROBLEM_JSON, problem_json(problem))
        status, content_type, body = rendered
        headers = {**problem.headers, "content-type": content_type}
        if path in ORIGINAL_PATHS:
            headers["warning"] = warning_header(problem.detail[:CAUSE_CHARS_MAX])
        return cls(status, headers, body)

    def wire_headers(self) -> list[tuple[bytes, bytes]]:
        pairs = [(name.encode(), value.encode("latin-1")) for name, value in self.headers.items()]
        return [*pairs, (b"content-length", b"%d" % len(self.body))]

    async def send_to(self, send: ASGISendCallable) -> None:
        await send({"type": "http.response.start", "status": self.status, "headers": self.wire_headers()})
        await send({"type": "http.response.body", "body": self.body, "more_body": False})


def warning_header(warning: str) -> str:
    """Return the value of a `Warning` header.

    A warning can quote the client, so it is escaped (RFC 9110 section 5.6.4).
    """
    return '299 - "{}"'.format(warning.encode("unicode_escape").decode().replace('"', '\\"'))


def json_response(view: msgspec.Struct, headers: Mapping[str, str]) -> Response:
    """The trailing newline keeps a shell's prompt on its own line."""
    return Response(encode_line(view) + b"\n", 200, dict(headers))


async def send_handshake_refusal(reply: Reply, send: ASGISendCallable) -> None:
    headers = reply.wire_headers()
    await send({"type": "websocket.http.response.start", "status": reply.status, "headers": headers})
    await send({"type": "websocket.http.response.body", "body": reply.body, "more_body": False})


# Takes the body and the Content-Type of a POST.
Handler = Callable[[bytes, str], Awaitable[Reply]]


class WaitingHandler(partial[Awaitable[Reply]]):
    """A `Handler` that also gets the posts with `?wait=`, and their `Wait` as a third argument."""


class TopicPost(NamedTuple):
    """A small POST or PUT to an ntfy topic, or a poll.

    Attributes:
        headers: names are in lower case, and none is repeated.
        scope: builds the headers, scheme, client and server of an ASGI scope.
    """

    path: str
    query: bytes
    headers: list[tuple[bytes, bytes]]
    body: bytes
    scope: Callable[[], HTTPScope]


class FastTopics(NamedTuple):
    """The fast path's handlers for topics that are not `reserved`.

    Attributes:
        answer: publishes to `/`, `/TOPIC` or `/TOPIC/SERIES`.
        poll: reads `/TOPIC/json`. Quart does that if this is absent, or returns None for a streamed response.
    """

    reserved: Container[str]
    answer: Callable[[TopicPost], Awaitable[Reply]]
    poll: Callable[[TopicPost], Awaitable[Reply | None]] | None = None


def media_type(content_type: str) -> str:
    """`A/JSON; charset=utf-8` gives `a/json`."""
    return content_type.partition(";")[0].strip().lower()


# For the OpenAPI document.
LISTED: Final = {"ETag": "Identifies the listed records. Changes when a record arrives or expires."}


def listing_headers(tag: str) -> dict[str, str]:
    # The tag is weak (W/), because records that arrive while the response is sent are part of it. So two
    # responses with the same tag may differ.
    if not (grant := current_grant()).reads_everything:  # a cached list of another token is not this one
        tag += "-" + sha256("\n".join(grant.read).encode()).hexdigest()[:16]
    return {"etag": f'W/"{tag}"', "cache-control": "no-cache"}


def not_modified(headers: Mapping[str, str]) -> Response | None:
    """Return 304 if If-None-Match has the `etag` in `headers`, else None."""
    # RFC 9110 section 13.1.2: weak and strong tags are treated alike, and only GET and HEAD can be answered
    # 304.
    tag = headers["etag"].removeprefix("W/").strip('"')
    if request.method in ("GET", "HEAD") and request.if_none_match.contains_weak(tag):
        return Response(b"", 304, dict(headers))  # with body None, Quart looks for an asyncio loop
    return None
