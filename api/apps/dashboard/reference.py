"""`/openapi.json` and `/docs`. The page loads nothing from other servers, so it works offline."""

import inspect
from collections.abc import Callable, Iterator
from functools import cache
from html import escape
from typing import TYPE_CHECKING, Final

import msgspec
import trio
from quart import Blueprint, Response, request
from quart_trio import QuartTrio
from werkzeug.routing import Rule

from api.access.grant import Need, needs
from api.access.policy import Policies
from api.access.rules import Access
from api.apps.dashboard.page import TYPES, StaticFile, answer_file
from api.openapi.declare import JSON, NOT_MODIFIED, TEXT, Operation, ResponseDoc, operation, operation_of
from node.version import VERSION

if TYPE_CHECKING:
    from api.openapi.document import Route

_SECURITY_POLICY: Final = {
    "content-security-policy": (
        "default-src 'self'; script-src 'none'; base-uri 'none'; form-action 'none'; "
        "frame-ancestors 'none'; object-src 'none'"
    )
}

REFERENCE_PATHS: Final = ("/openapi.json", "/docs")

_TAG: Final = {"ETag": "Changes when the content changes."}


def add_reference(app: QuartTrio, access: Access) -> None:
    """Call after all other routes are registered. Raises ValueError if one lacks `@operation(...)`."""
    credentials = access.credentials

    @cache  # most nodes are never asked, so this would only delay their start
    def files() -> dict[str, StaticFile]:
        from api.openapi.document import make_document
        from api.openapi.page import make_page

        document = make_document(routes_of(app, access.policies), VERSION, credentials)
        return {
            "document": StaticFile.of(msgspec.json.encode(document) + b"\n", JSON),
            "page": StaticFile.of(make_page(document).encode(), TYPES[".html"]),
        }

    app.register_blueprint(_make_blueprint(files))
    for rule in app.url_map.iter_rules():
        _declared(app, rule)


def _declared(app: QuartTrio, rule: Rule) -> Operation:
    declared = operation_of(app.view_functions[rule.endpoint])
    if declared is None:
        raise ValueError(f"{rule.rule} has no description; put @operation(...) above {rule.endpoint}")
    return declared


def routes_of(app: QuartTrio, policies: Policies) -> Iterator[Route]:
    from api.openapi.document import Route, openapi_path

    for rule in app.url_map.iter_rules():
        view = app.view_functions[rule.endpoint]
        declared = _declared(app, rule)
        path = openapi_path(rule.rule)
        text = inspect.getdoc(view) or ""
        for method in sorted((rule.methods or set()) - {"HEAD", "OPTIONS"}):
            yield Route(path, method, text, declared, policies.of(method, path))


def _make_blueprint(files: Callable[[], dict[str, StaticFile]]) -> Blueprint:
    routes = Blueprint("docs", __name__)
    lock = trio.CapacityLimiter(1)  # so that only the first request makes the files

    @routes.get(REFERENCE_PATHS[0])
    @needs(Need.ANY)
    @operation(ResponseDoc(200, "The document.", {JSON: {"type": "object"}}, _TAG), NOT_MODIFIED)
    async def openapi_json() -> Response:
        """Get the description of all routes, for programs, as an OpenAPI 3.1 document."""
        return answer_file((await trio.to_thread.run_sync(files, limiter=lock))["document"], _SECURITY_POLICY)

    @routes.get(REFERENCE_PATHS[1])
    @needs(Need.ANY)
    @operation(ResponseDoc(200, "The page.", {"text/html": TEXT}, _TAG), NOT_MODIFIED)
    async def docs() -> Response:
        """Read the description of all routes in a browser."""
        from api.openapi.document import EXAMPLE_URL

        # The examples work when they are copied, whichever node of whichever machine shows the page.
        url = escape(request.url_root.rstrip("/")).encode()
        page = (await trio.to_thread.run_sync(files, limiter=lock))["page"].body.replace(
            EXAMPLE_URL.encode(), url
        )
        return answer_file(StaticFile.of(page, TYPES[".html"]), _SECURITY_POLICY)

    return routes
