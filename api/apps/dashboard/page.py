"""Serves the dashboard's page at `/`, and its assets under `/static/`."""

from collections.abc import Mapping
from hashlib import sha256
from pathlib import Path
from typing import Final, NamedTuple, Self

from quart import Blueprint, Response

from api.access.grant import Need, needs
from api.errors import Problem
from api.http.body import SharedResponse
from api.http.reply import not_modified
from api.openapi.declare import NOT_MODIFIED, TEXT, Parameter, ResponseDoc, operation
from node.system import is_bundled

FOLDER: Final = Path(__file__).parent / "static"
VENDOR: Final = Path(__file__).parent / "vendor"
PAGE: Final = "index.html"

TYPES: Final = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}

# `no-cache` makes browsers revalidate, so they never mix old and new assets after an upgrade.
# The tab's icon is a `data:` URL, because it must change when the node is gone.
HEADERS: Final = {
    "content-security-policy": (
        "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; object-src 'none'; "
        "img-src 'self' data:; require-trusted-types-for 'script'; trusted-types 'none'"
    ),
    "x-content-type-options": "nosniff",
    "referrer-policy": "no-referrer",
    "cross-origin-opener-policy": "same-origin",
    "cache-control": "no-cache",
}

_FILE_TYPES = {media_type.partition(";")[0]: TEXT for media_type in TYPES.values()}


class StaticFile(NamedTuple):
    """A file served from memory. `tag` is its ETag."""

    body: bytes
    media_type: str
    tag: str

    @classmethod
    def of(cls, body: bytes, media_type: str) -> Self:
        return cls(body, media_type, sha256(body).hexdigest()[:32])


def read_static(path: Path) -> StaticFile | None:
    """Read a file of the package. Return None in a bundled program that was built without it."""
    if is_bundled() and not path.exists():
        return None
    return StaticFile.of(path.read_bytes(), TYPES[path.suffix])


def make_blueprint() -> Blueprint:
    routes = Blueprint("dashboard", __name__)
    paths = (FOLDER / PAGE, *FOLDER.glob("*"), *VENDOR.glob("*"))
    files = {path.name: read_static(path) for path in paths if path.suffix in TYPES}

    @routes.get("/")
    @needs(Need.PUBLIC)
    @operation(ResponseDoc(200, "The page.", {"text/html": TEXT}), NOT_MODIFIED)
    async def page() -> Response:
        """Open the dashboard, which shows the node and its records in a browser."""
        return answer_file(files[PAGE])

    @routes.get("/static/<name>")
    @needs(Need.PUBLIC)
    @operation(
        ResponseDoc(200, "The file.", _FILE_TYPES),
        NOT_MODIFIED,
        problems=("not-found",),
        parameters=(Parameter("name", "path", "Name of the file.", TEXT),),
    )
    async def static_file(name: str) -> Response:
        """Get a file of the dashboard."""
        if name not in files or name == PAGE:
            raise Problem("not-found", "the dashboard has no file of this name")
        return answer_file(files[name])

    return routes


def answer_file(file: StaticFile | None, headers: Mapping[str, str] = {}) -> Response:
    """Respond with the file or with 304. `headers` override `HEADERS`."""
    if file is None:
        raise Problem("not-found", "this program was bundled without pages; add `--collect-data dayfly`")
    all_headers = {**HEADERS, **headers, "content-type": file.media_type, "etag": f'"{file.tag}"'}
    return not_modified(all_headers) or SharedResponse(file.body, 200, all_headers)
