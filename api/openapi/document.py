"""Build the document (OpenAPI 3.1.1, JSON Schema 2020-12).

Its sources are `@operation(...)`, the body types, and the docstrings of views and structs, which users
therefore read.
"""

import inspect
import re
from collections.abc import Iterable, Iterator, Mapping
from http import HTTPStatus
from typing import Any, Final, NamedTuple, cast

import msgspec

from api.access.policy import Policy
from api.access.rules import Credentials
from api.errors import PROBLEM_JSON, STATUS_BY_CODE, TITLE_BY_CODE, NtfyProblemView, ProblemView
from api.openapi.declare import ACCESS, ANYWHERE, JSON, PLAIN, TEXT, Operation, ResponseDoc, Shape

# Sent before the route is known, and so always as problem+json.
HEAD_STATUSES: Final = frozenset({400, 431, 501, 505})

_ERROR_HEADERS: Final[dict[int, dict[str, str]]] = {
    401: {"WWW-Authenticate": "The kinds of credentials that are accepted."},
    405: {"Allow": "The methods that are allowed."},
    426: {"Upgrade": "websocket"},
    429: {"Retry-After": "Seconds to wait before the next attempt."},
}

EXAMPLE_URL: Final = "http://127.0.0.1:8080"

_ABOUT: Final = (
    "Post a record to any node. Within milliseconds every node has it. When it expires, all nodes delete it. "
    "HEAD works wherever GET does, and OPTIONS works everywhere. New fields and problem codes may be added, "
    "so ignore those that you do not know."
)

# The fields whose integers stay below 2³¹. All others get the format `int64`, because generators for Go and
# Java otherwise choose 32 bits. A new format changes the type in generated code, so keep these as they are.
_SMALL_FIELDS: Final = frozenset({
    # codes and ranks
    *("status", "http", "code", "priority", "min_priority", "mode", "version"),
    # short durations, in seconds
    *("ttl", "every", "interval_s", "left_s", "own_ttl_s_min"),
    *("InviteRequest.expires_in", "InviteView.expires_in"),
    # numbers of nodes
    *("nodes", "nodes_unlisted", "members", "machines", "peers", "peers_up", "on_key", "ok", "of"),
    # numbers of things that exist at one time, or that one request has changed
    *("batch", "checks", "count", "drops", "encoding", "failures", "in_trouble", "indexes"),
    *("left_out", "namesakes", "no_source", "planned", "resumed", "retracted", "revoked", "waiting"),
    "BarrierView.files",
    # parts of files and videos
    *("chunks", "chunks_here", "chunks_lost", "width", "height", "bandwidth"),
    # fixed limits
    *("attributes_max", "batch_lines_max", "connections_max", "connections_per_address_max"),
    *("downloads_max", "downloads_per_address_max", "feeds_max", "feeds_per_address_max", "form_parts_max"),
    *("headers_max", "json_depth_max", "page_records_max", "requests_max", "subscriptions_max"),
    *("uploads_max", "uploads_per_address_max", "waiting_records_max"),
})  # fmt: skip

JsonObject = dict[str, Any]


class Route(NamedTuple):
    """`path` has variables as `{name}`. `text` is the view's docstring."""

    path: str
    method: str
    text: str
    operation: Operation
    policy: Policy


def make_document(routes: Iterable[Route], version: str, credentials: Credentials) -> JsonObject:
    """Routes keep their order. Their security requirements depend on `credentials`."""
    routes = list(routes)
    schemas = _Schemas(shape for route in routes for shape in _shapes_of(route.operation))
    paths: dict[str, JsonObject] = {}
    for route in routes:
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route, schemas, credentials)
    for route, general in _shadowed(routes):
        shown = _operation(route, schemas, credentials) | {"x-same-as": general}
        paths[route.path][route.method.lower()] = shown
    codes = sorted(STATUS_BY_CODE, key=lambda code: (STATUS_BY_CODE[code], code))
    schemas.components["ProblemView"]["properties"]["code"]["enum"] = sorted(codes)
    return {
        "openapi": "3.1.1",
        "jsonSchemaDialect": "https://json-schema.org/draft/2020-12/schema",
        "info": {
            "title": "Dayfly",
            "version": version,
            "description": _ABOUT,
            "license": {"name": "MIT", "identifier": "MIT"},
        },
        "servers": [{"url": "/"}],
        "paths": paths,
        "components": {
            "schemas": dict(sorted(schemas.components.items())),
            "securitySchemes": {
                "basic": {"type": "http", "scheme": "basic"},
                "bearer": {"type": "http", "scheme": "bearer"},
            },
        },
        "x-problems": {
            code: {"status": STATUS_BY_CODE[code], "title": TITLE_BY_CODE[code]} for code in codes
        },
    }


def _shadowed(routes: list[Route]) -> Iterator[tuple[Route, str]]:
    """Yield the methods that a path gets from a more general one, and that path.

    The router serves `PUT /{topic}/json` as `PUT /{topic}/{series}`. OpenAPI matches by path alone, so there
    `/{topic}/json` would hide it.
    """
    own = {(route.path, route.method) for route in routes}
    for path in dict.fromkeys(route.path for route in routes):
        parent = path.rpartition("/")[0]
        for route in routes:
            above, _, last = route.path.rpartition("/")
            # At the top there is only `/{topic}`, which never matches the name of another route.
            if parent and above == parent and last.startswith("{") and (path, route.method) not in own:
                others = tuple(p for p in route.operation.parameters if p.name != last[1:-1])
                declared = route.operation._replace(parameters=others, example="")
                yield route._replace(path=path, operation=declared), route.path


def openapi_path(rule: str) -> str:
    """`/a/<kind:id>` gives `/a/{id}`."""
    return re.sub(r"<(?:[^:<>]*:)?([^<>]*)>", r"{\1}", rule)


class _Schemas:
    """Describes each named type once, under `components`, and hands out references."""

    def __init__(self, shapes: Iterable[Shape]) -> None:
        single = (each for shape in shapes for each in (shape if isinstance(shape, tuple) else (shape,)))
        types = list(dict.fromkeys(shape for shape in single if not isinstance(shape, Mapping)))
        schemas, self.components = msgspec.json.schema_components(
            types, ref_template="#/components/schemas/{name}"
        )
        self._by_type = dict(zip(types, schemas, strict=True))
        for title, component in self.components.items():
            component["description"] = inspect.cleandoc(component.get("description", ""))
            for name, field in component.get("properties", {}).items():
                # Generators take a field with a default for one that is always present, also in a request.
                field.pop("default", None)
                # Without a type, such an enum becomes a decimal number in Java, which does not compile.
                if {*map(type, field.get("enum", ()))} == {int}:
                    field["type"] = "integer"
                if _SMALL_FIELDS.isdisjoint((name, f"{title}.{name}")):
                    field.update(_with_int64(field))

    def of(self, shape: Shape) -> JsonObject:
        if isinstance(shape, tuple):
            return {"anyOf": [*map(self.of, shape)]}
        return {**cast("JsonObject", shape)} if isinstance(shape, Mapping) else self._by_type[shape]

    def content(self, content: Mapping[str, Shape]) -> JsonObject:
        return {media_type: {"schema": self.of(shape)} for media_type, shape in content.items()}


def _with_int64(schema: JsonObject) -> JsonObject:
    """Return a copy of a field's schema in which each integer has the format `int64`."""
    wide = schema | ({"format": "int64"} if schema.get("type") == "integer" else {})
    if "anyOf" in schema:
        wide["anyOf"] = [*map(_with_int64, schema["anyOf"])]
    for key in ("items", "additionalProperties"):
        if isinstance(schema.get(key), dict):
            wide[key] = _with_int64(schema[key])
    return wide


def _shapes_of(declared: Operation) -> Iterator[Shape]:
    for response in declared.responses:
        yield from response.content.values()
    yield from (*declared.body.values(), *declared.client_messages, *declared.server_messages, ProblemView)
    if declared.refusal is not None:
        yield declared.refusal


def _operation(route: Route, schemas: _Schemas, credentials: Credentials) -> JsonObject:
    declared = route.operation
    summary, _, rest = route.text.partition("\n\n")
    shown: JsonObject = {
        "operationId": re.sub(r"\W+", "_", f"{route.method.lower()}{route.path}").strip("_"),
        "summary": " ".join(summary.split()),
        "tags": [_tag(route)],
        "security": _security(route, credentials),
        "parameters": [
            {
                "name": p.name,
                "in": p.place,
                "required": p.required or p.place == "path",
                "description": p.text,
                "schema": dict(p.schema),
            }
            for p in declared.parameters
        ],
        "responses": _responses(route, schemas),
        # What this route answers beside the errors that every route has.
        "x-own": {
            "statuses": [str(doc.status) for doc in declared.responses],
            "problems": sorted(declared.problems, key=lambda code: (STATUS_BY_CODE[code], code)),
        },
    }
    if declared.example:
        # Several other programs that show OpenAPI documents know this field, too.
        source = declared.example.replace("{node}", EXAMPLE_URL)
        shown["x-codeSamples"] = [{"lang": "Shell", "source": source}]
    if rest:
        shown["description"] = inspect.cleandoc(rest)
    if declared.body:
        shown["requestBody"] = {
            "required": not declared.optional_body,
            "content": schemas.content(declared.body),
        }
    if declared.server_messages:
        messages = {"says": declared.client_messages, "hears": declared.server_messages}
        # OpenAPI cannot describe WebSockets, so one appears as a GET request with the answer 101.
        shown["x-messages"] = {name: [*map(schemas.of, each)] for name, each in messages.items()}
    return shown


def _tag(route: Route) -> str:
    if route.operation.refusal is NtfyProblemView:
        return "ntfy"
    return "v1" if route.path.startswith("/v1") else "original" if route.operation.refusal else "node"


def _is_public(route: Route) -> bool:
    return route.policy.is_probe or route.policy.is_public


def _security(route: Route, credentials: Credentials) -> list[JsonObject]:
    """An empty object in the list makes credentials optional."""
    if route.policy.needs_admin:
        return [{"bearer": []}]
    if _is_public(route) or not (credentials.protect_writing or credentials.protect_reading):
        return []
    needed = credentials.protect_writing if route.policy.writes else credentials.protect_reading
    return [*([] if needed else [{}]), {"basic": []}, {"bearer": []}]


def _responses(route: Route, schemas: _Schemas) -> JsonObject:
    """A status that is both a normal response and an error gets both descriptions."""
    responses = {str(doc.status): _response(doc, schemas) for doc in route.operation.responses}
    codes = {*ANYWHERE, *route.operation.problems}
    codes |= set() if _is_public(route) else {*ACCESS}
    codes |= set() if route.method == "GET" else {"bad-origin"}
    by_status: dict[int, list[str]] = {}
    for code in sorted(codes):
        by_status.setdefault(STATUS_BY_CODE[code], []).append(code)
    for status, group in by_status.items():
        normal, error = responses.get(str(status), {}), _error(route.operation, status, group, schemas)
        if normal:
            error["description"] = f"{normal['description']} Or: {error['description']}"
            error["content"] = {**normal.get("content", {}), **error["content"]}
        responses[str(status)] = {**normal, **error}
    return dict(sorted(responses.items()))


def _response(doc: ResponseDoc, schemas: _Schemas) -> JsonObject:
    shown: JsonObject = {"description": doc.text}
    if doc.content:
        shown["content"] = schemas.content(doc.content)
    if doc.headers:
        shown["headers"] = _headers(doc.headers)
    return shown


def _error(declared: Operation, status: int, codes: list[str], schemas: _Schemas) -> JsonObject:
    content: JsonObject = {}
    if declared.refusal is None or status in HEAD_STATUSES:
        # The schema is not narrowed to `codes`. Generators would drop the response, or make a type for each.
        content[PROBLEM_JSON] = {"schema": schemas.of(ProblemView)}
    if declared.refusal is not None:
        content[PLAIN if declared.refusal is TEXT else JSON] = {"schema": schemas.of(declared.refusal)}
    titles = "; ".join(f"`{code}`: {TITLE_BY_CODE[code]}" for code in codes)
    shown: JsonObject = {"description": f"{HTTPStatus(status).phrase}. {titles}.", "content": content}
    if status in _ERROR_HEADERS:
        shown["headers"] = _headers(_ERROR_HEADERS[status])
    return shown


def _headers(texts: Mapping[str, str]) -> JsonObject:
    return {
        name: {"description": text, "required": True, "schema": {"type": "string"}}
        for name, text in texts.items()
    }
