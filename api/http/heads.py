"""Validate the request line and the headers before anything else sees them."""

import re
from collections.abc import Container
from urllib.parse import unquote_to_bytes

import h11

from api.access.policy import PING_PATHS_PREFIX
from api.access.rules import Headers
from api.access.topics import NAME
from api.errors import Problem
from api.http.limits import HttpLimits
from validator import RAW_BYTES_MAX

_UPLOAD_PATH = re.compile(rb"/(v1/files|v1/file-batches|v1/folders|v1/uploads|upload|broadcast)([/?]|$)")
_TOPIC_PATH = re.compile(f"/+{NAME}(/{NAME}|/)?")


def is_upload(method: bytes, target: bytes) -> bool:
    """Uploads are exempt from `body_bytes_max`."""
    # The route of an upload reads the body itself.
    return method in (b"POST", b"PUT", b"PATCH") and _UPLOAD_PATH.match(unquote_to_bytes(target)) is not None


def is_ping(target: bytes) -> bool:
    """Return whether the request is a ping.

    Pings are exempt from `body_bytes_max`, because only the end of their body is kept.
    """
    return unquote_to_bytes(target).startswith(PING_PATHS_PREFIX.encode())


def may_be_attachment(method: bytes, target: bytes, headers: Headers, ntfy_paths: Container[str]) -> bool:
    """Return whether the body goes to an ntfy topic, and is no form. Its route can read the end itself."""
    path = unquote_to_bytes(target.partition(b"?")[0]).decode("latin-1")
    return (
        method in (b"POST", b"PUT")
        and _TOPIC_PATH.fullmatch(path) is not None
        and "/" + path.lstrip("/") in ntfy_paths
        and not path.startswith("/v1/")
        and not dict(headers).get(b"content-type", b"").lower().startswith(b"multipart/form-data")
    )


def attachment_too_large(bytes_max: int) -> Problem:
    detail = (
        f"the file is too large; at most {bytes_max} bytes are allowed (--attachment-max);"
        " upload it with `dayfly send --id TOPIC/NAME`, or send a link in Attach"
    )
    return Problem("too-large", detail)


def check_head(
    request: h11.Request, headers: Headers, limits: HttpLimits, ntfy_paths: Container[str] = ()
) -> Problem | None:
    """RFC 9112 section 6.1, RFC 6585 section 5, RFC 6455 section 4.2.1."""
    if request.http_version not in (b"1.1", b"1.0"):
        version = request.http_version.decode("ascii")
        return Problem("bad-version", f"HTTP/{version} is not supported; use HTTP/1.1")
    size = len(request.method) + len(request.target) + sum(len(n) + len(v) + 4 for n, v in headers)
    if len(headers) > limits.headers_max or size > limits.header_bytes_max:
        return head_too_large(limits)
    if request.target[:1] != b"/":
        return Problem("bad-request", "the request target must be a path, for example /v1/records")
    # Ambiguous framing allows request smuggling past a proxy.
    values = dict(headers)
    if b"transfer-encoding" in values and (b"content-length" in values or request.http_version == b"1.0"):
        return Problem("bad-request", "Transfer-Encoding cannot be used with Content-Length or HTTP/1.0")
    size = int(values.get(b"content-length", 0))  # h11 allows only digits
    if size > RAW_BYTES_MAX and may_be_attachment(request.method, request.target, headers, ntfy_paths):
        # Below `body_bytes_max` it may be the JSON for a template, so the route decides.
        if size > max(limits.attachment_bytes_max, limits.body_bytes_max):
            return attachment_too_large(limits.attachment_bytes_max)
    elif size > limits.body_bytes_max and not (
        is_upload(request.method, request.target) or is_ping(request.target)
    ):
        return Problem("too-large", f"the body has {size} bytes; at most {limits.body_bytes_max} are allowed")
    if is_websocket(request, headers) and not _is_valid_handshake(request, headers, values):
        return Problem("bad-request", "the WebSocket handshake is not valid (RFC 6455 section 4.2.1)")
    return None


def head_too_large(limits: HttpLimits) -> Problem:
    return Problem(
        "head-too-large",
        f"the headers are too large; at most {limits.headers_max} headers and {limits.header_bytes_max} bytes"
        " are allowed",
    )


def is_websocket(request: h11.Request, headers: Headers) -> bool:
    """Return whether a request asks for a WebSocket. The handshake may still be invalid."""
    if request.method != b"GET":
        return False
    upgrade = b""
    tokens: list[bytes] = []
    for name, value in headers:
        if name == b"upgrade":
            upgrade = value
        elif name == b"connection":
            tokens = value.lower().split(b",")
    return upgrade.strip().lower() == b"websocket" and any(t.strip() == b"upgrade" for t in tokens)


def _is_valid_handshake(request: h11.Request, headers: Headers, values: dict[bytes, bytes]) -> bool:
    # Java 11 and 17 send `Content-Length: 0`, and a program cannot prevent that (JDK-8283544).
    has_body = int(values.get(b"content-length", 0)) > 0 or b"transfer-encoding" in values
    if has_body or request.http_version == b"1.0":
        return False
    if b"sec-websocket-key" not in values or values.get(b"sec-websocket-version") != b"13":
        return False
    # hypercorn cannot handle headers that are not ASCII.
    return all(
        value.isascii()
        for name, value in headers
        if name in (b"connection", b"upgrade") or name.startswith(b"sec-websocket-")
    )
