"""The response and error formats of the legacy routes.

The HTTP server needs them too, because it refuses some requests before routing.
"""

from typing import Any, Final

import msgspec

from api.errors import ORIGINAL_PATHS, PROBLEMS, TITLE_BY_CODE, Problem, Rendered

LEGACY_JSON: Final = "application/json; charset=utf-8"

_GOSSIP_MSG_BY_CODE: Final[dict[str, str]] = {
    "bad-json": "Error parsing data",
    "id-conflict": "Different raw data with same id",
    "bad-id": "Invalid data",
    "bad-signature": "Invalid data",
    "empty-field": "Invalid data",
    "invalid-record": "Invalid data",
    "unsigned": "Invalid data",
}

# Status and first line, where the legacy video site differs from `PROBLEMS`.
_VIDEO_SITE_ERRORS: Final = {"too-many": (429, "Too many requests"), "no-room": (413, "File is too big")}


class OriginalAnswer(msgspec.Struct, frozen=True):
    """The answer of `/postNewData`, or an error of `/listAllRecentData`. `result` is false if
    there was an error. `msg` says what happened."""

    result: bool
    msg: str


class BroadcasterAnswer(msgspec.Struct, frozen=True):
    """An answer or an error, in the format of the old broadcaster of uploads. `status` is the HTTP status.
    Only the result of a broadcast has `kept`, which is false if a file did not fit on the node, and
    `ids`, which has the id of each file in the order of the form."""

    status: int
    message: str
    data: dict[str, Any] | None = None
    kept: bool | msgspec.UnsetType = msgspec.UNSET
    ids: list[str] | msgspec.UnsetType = msgspec.UNSET


def render_legacy(problem: Problem, path: str) -> Rendered | None:
    """Return None unless `path` is a legacy route."""
    if path.startswith(("/upload/", "/videos/")):
        status, title = _VIDEO_SITE_ERRORS.get(problem.code, PROBLEMS[problem.code])
        return status, "text/plain; charset=utf-8", f"{title}\n{problem.detail}\n".encode()
    if path in ("/broadcast", "/upload"):
        body = msgspec.json.encode(BroadcasterAnswer(problem.status, problem.detail)) + b"\n"
        return problem.status, LEGACY_JSON, body
    if path in ORIGINAL_PATHS:
        # The legacy gossip server sent its errors with status 200. Here they have an error status.
        msg = _GOSSIP_MSG_BY_CODE.get(problem.code, TITLE_BY_CODE[problem.code])
        if problem.code in ("bad-request", "catching-up"):  # It had no such errors; the detail has the fix.
            msg = problem.detail
        return problem.status, LEGACY_JSON, msgspec.json.encode(OriginalAnswer(False, msg))
    return None
