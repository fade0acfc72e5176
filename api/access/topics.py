"""Which paths belong to ntfy's API, and which names cannot be topics."""

import re
from base64 import urlsafe_b64decode
from binascii import Error as Base64Error
from collections.abc import Iterable
from typing import Final
from urllib.parse import parse_qs

from api.access.policy import Policy
from api.errors import ORIGINAL_PATHS, Problem

# An ntfy topic or sequence id.
NAME: Final = r"[-_A-Za-z0-9]{1,64}"

_NAME: Final = re.compile(NAME)

# The path of a topic that ntfy's app makes for UnifiedPush.
PUSH_PATH: Final = re.compile(r"/up[-_A-Za-z0-9]{12}")

# Kept for the routes of files and videos.
FILE_ROUTES: Final = frozenset({"broadcast", "upload", "videos", "testpage", "play", "file", "files"})

# Users forget the `/v1`. As an ntfy request, `DELETE /records/x` would return 200 and retract nothing.
WITHOUT_V1: Final = frozenset({"records", "node", "peers", "stream", "ws"})

# Not topics, but their errors have ntfy's format, even where Dayfly does not implement the path.
NTFY_PATHS: Final = frozenset({"/", "/v1/account", "/v1/config", "/v1/health", "/v1/stats", "/v1/version"})

_CORE_PATHS: Final = {path[1:].lower(): path for path in ORIGINAL_PATHS}


class TopicPaths:
    """The paths of ntfy's API: `/alerts/json` is one if no other route begins with `/alerts`.

    Attributes:
        own_names: the first segments of the other routes, such as `v1`.
        reserved: all names that cannot be topics.
    """

    def __init__(self, routes: Iterable[str]) -> None:
        self.own_names = frozenset(route.split("/")[1] for route in routes)
        self.reserved = self.own_names | FILE_ROUTES | WITHOUT_V1

    def __contains__(self, path: object) -> bool:
        first = str(path)[1:].partition("/")[0]
        return path in NTFY_PATHS or first not in self.own_names or str(path).startswith("/v1/account/")

    def amend(self, policy: Policy, method: str, path: str) -> Policy:
        """Add the exceptions of ntfy's API."""
        if method in ("GET", "HEAD") and posts_by_get(path):
            policy = policy._replace(writes=True)
        if path not in self:
            return policy
        name = path[1:]
        return policy._replace(
            retracts=False,  # DELETE takes a notification off the screen, and the record stays
            has_auth_in_query=True,
            topic=name if method == "GET" and is_name(name) else "",
            push_topic=name if method in ("GET", "POST", "PUT") and PUSH_PATH.fullmatch(path) else "",
        )

    def explain(self, problem: Problem, method: str, path: str) -> Problem:
        """Return the real cause of a 404 or 405, if it was meant for a topic or the core. Else `problem`."""
        meant = core_path_like(path.rstrip("/").rpartition("/")[2])
        if meant and problem.code == "not-found":
            return wrong_path(meant)
        name, *rest = path[1:].split("/")
        posts = method in ("POST", "PUT") and "POST" not in problem.headers.get("allow", "")
        reads = len(rest) == 1 and rest[0] in ("json", "sse", "raw", "ws", "auth")
        if name in self.own_names and is_name(name) and len(rest) < 2:
            # Below these names, a wrong path or method is more likely a slip in the node's own API.
            if posts and not (any(rest) and name in {"v1", *FILE_ROUTES}):
                return reserved_name(name, problem.headers)
            if reads and name != "v1" and problem.code == "not-found":
                return Problem(
                    problem.code, f"no such route, and {reserved_name(name).detail}", subcode="no-route"
                )
        elif (name not in self.own_names or not name) and path != "/" and "" in (name, *rest):
            return Problem(
                "not-found",
                "no such route; remove the doubled or trailing slash",
                ntfy=40401,
                subcode="no-route",
            )
        return problem


def reserved_name(name: str, headers: dict[str, str] | None = None) -> Problem:
    detail = f"{name!r} cannot be a topic, because the node needs the name; use another"
    return Problem("bad-request", detail, headers, ntfy=40010)


def core_path_like(segment: str) -> str:
    """Return the path of the core's route that has this name in any letter case, or an empty string."""
    return _CORE_PATHS.get(segment.lower(), "")


def wrong_path(right: str) -> Problem:
    return Problem("not-found", f"no such route; the path is exactly {right}", subcode="no-route")


def is_name(text: str) -> bool:
    return _NAME.fullmatch(text) is not None


# `/videos/send` reads the file `send`, so it needs the credentials for reading.
_POSTING_GET = re.compile(rf"/(?!(?:{'|'.join(sorted(FILE_ROUTES))})/)[^/]+/(?:publish|send|trigger)")


def posts_by_get(path: str) -> bool:
    """ntfy lets GET publish, for programs that can send nothing else."""
    return _POSTING_GET.fullmatch(path) is not None


def credentials_in(headers: Iterable[tuple[bytes, bytes]], query: bytes) -> list[tuple[bytes, bytes]]:
    """Return the `Authorization` header that a client has put into the URL, in the parameter `auth`.

    Browsers cannot set headers for a WebSocket. Return nothing if the request has the real header.
    """
    sent = dict(headers)
    # A web page of another site can show an image with this URL. Its wrong guesses must not count.
    is_image = sent.get(b"sec-fetch-site") in (b"cross-site", b"same-site") and b"origin" not in sent
    if b"auth" not in query or b"authorization" in sent or is_image:
        return []
    given = parse_qs(query.decode("latin-1")).get("auth", [""])[0].encode()
    try:
        value = urlsafe_b64decode(given + b"=" * (-len(given) % 4))
    except Base64Error:
        value = given  # this is wrong, and will be refused
    return [(b"authorization", value)] if value else []
