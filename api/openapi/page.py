"""Render the OpenAPI document as `/docs`. The page has no script, and all texts are escaped."""

import re
from html import escape
from typing import Final

from api.openapi.document import JsonObject

_HEAD: Final = (
    '<!doctype html><html lang="en"><head><meta charset="utf-8">'
    '<meta name="viewport" content="width=device-width, initial-scale=1">'
    '<title>Dayfly: HTTP API</title><link rel="stylesheet" href="/static/docs.css"></head><body>'
)

# Not `pattern`: a regular expression tells people less than the text beside it.
_BOUNDS: Final = ("minimum", "maximum", "minLength", "maxLength")

# The subjects of the index. A route belongs to the first whose pattern matches the start of its path, except
# that ntfy's routes are known by their tag.
_NTFY: Final = "ntfy's API"
_SUBJECTS: Final = {
    "Records and feeds": r"/postNewData|/listAllRecentData|/websocket|/v1/(records|topics|stream|ws)",
    "Values, checks and destinations": r"/v1/(series|plots|checks|ping|pauses|notify|status|warnings)",
    "Files": r"/broadcast|/upload$|/v1/(files|file-batches|blobs|uploads|folders)",
    "Videos": r"/upload/|/videos|/play|/testpage|/static/vendor|/v1/(videos|jobs)",
    _NTFY: r"/v1/phone",
    "Logins and administration": r"/v1/(session|admin)",
    "The node and its peers": r"/",
}

_METHODS: Final = ("GET", "POST", "PUT", "PATCH", "DELETE")

# A path, a method, and the operation as the document has it.
_Route = tuple[str, str, JsonObject]


def make_page(document: JsonObject) -> str:
    info = document["info"]
    operations = [
        (path, method, shown)
        for path, methods in document["paths"].items()
        for method, shown in methods.items()
        if "x-same-as" not in shown
    ]
    subjects = {subject: list[_Route]() for subject in _SUBJECTS}
    for path, method, shown in operations:
        subjects[_subject(path, shown)].append((path, method, shown))
    special = {code for *_, shown in operations for code in shown["x-own"]["problems"]}
    return "".join(
        [
            _HEAD,
            f"<header><h1>Dayfly {escape(info['version'])}: HTTP API</h1>{_text(info['description'])}",
            '<p>For programs, the same text is in <a href="/openapi.json">openapi.json</a>.</p></header>',
            f'<nav aria-label="Routes">{_index(subjects)}</nav><main>',
            *(_operation(*route) for routes in subjects.values() for route in routes),
            _errors(document["x-problems"], special),
            '<h2 id="types">Types</h2>',
            *(_type(name, schema) for name, schema in document["components"]["schemas"].items()),
            "</main></body></html>\n",
        ]
    )


def _subject(path: str, shown: JsonObject) -> str:
    if "ntfy" in shown["tags"]:
        return _NTFY
    return next(subject for subject, pattern in _SUBJECTS.items() if re.match(pattern, path))


def _index(subjects: dict[str, list[_Route]]) -> str:
    """Return a line of links to the subjects, and then each subject with its routes."""
    links = list[str]()
    parts = list[str]()
    for subject, routes in subjects.items():
        anchor = "subject-" + re.sub(r"\W+", "-", subject.lower())
        links.append(f'<a href="#{anchor}">{escape(subject)}</a>')
        parts.append(f'<h2 id="{anchor}">{escape(subject)}</h2><ul>{_rows(routes)}</ul>')
    links += ['<a href="#errors">Errors</a>', '<a href="#types">Types</a>']
    return f"<p>{' '.join(links)}</p>{''.join(parts)}"


def _rows(routes: list[_Route]) -> str:
    """Return the rows of the index. Methods of one path that do the same share a row."""
    alike = dict[tuple[str, str], dict[str, str]]()
    for path, method, shown in routes:
        alike.setdefault((path, shown["summary"]), {})[method.upper()] = shown["operationId"]
    rows = list[str]()
    for (path, summary), ids in alike.items():
        methods = sorted(ids, key=_METHODS.index)
        link = f'<a href="#{ids[methods[0]]}"><b>{", ".join(methods)}</b> <span>{escape(path)}</span></a>'
        rows.append(f"<li>{link} <span>{_inline(summary)}</span></li>")
    return "".join(rows)


def _operation(path: str, method: str, shown: JsonObject) -> str:
    parameters = [
        [_code(p["name"]), p["in"], _schema(p["schema"]), _inline(p["description"])]
        for p in shown["parameters"]
    ]
    body = shown.get("requestBody", {}).get("content", {}).items()
    responses = [
        [
            status,
            _inline(response["description"]),
            "<br>".join(
                f"{_code(kind)} {_schema(c['schema'])}" for kind, c in response.get("content", {}).items()
            ),
            ", ".join(map(_code, response.get("headers", {}))),
        ]
        for status, response in shown["responses"].items()
        if status in shown["x-own"]["statuses"]
    ]
    problems = ", ".join(f'<a href="#{code}">{_code(code)}</a>' for code in shown["x-own"]["problems"])
    messages = [
        [side, "<br>".join(map(_schema, schemas))]
        for side, schemas in shown.get("x-messages", {}).items()
        if schemas
    ]
    return "".join(
        [
            f'<article id="{shown["operationId"]}"><h2><b>{method.upper()}</b> {escape(path)}</h2>',
            _text(shown["summary"]) + _text(shown.get("description", "")),
            *(f"<pre>{escape(sample['source'])}</pre>" for sample in shown.get("x-codeSamples", [])),
            _security(shown["security"]),
            _table("Parameters", ["name", "in", "type", "meaning"], parameters),
            _table(
                "Body", ["content type", "content"], [[_code(kind), _schema(c["schema"])] for kind, c in body]
            ),
            _table("Messages", ["the client", "one of"], messages),
            _table("Answers", ["status", "meaning", "content", "headers"], responses),
            f'<p>Errors: {problems}, and <a href="#errors">those of every route</a>.</p>' if problems else "",
            "</article>",
        ]
    )


def _errors(problems: JsonObject, special: set[str]) -> str:
    """`special` has the codes that only some routes return."""
    parts = [
        '<h2 id="errors">Errors</h2><p>An error is a <a href="#ProblemView">ProblemView</a>. Programs read '
        "<code>code</code>, and people read <code>detail</code>.</p>"
    ]
    for caption, codes in (
        ("Every route", problems.keys() - special),
        ("Some routes", special),
    ):
        rows = [
            [f'<code id="{code}">{code}</code>', str(p["status"]), escape(p["title"])]
            for code, p in problems.items()
            if code in codes
        ]
        parts.append(_table(caption, ["code", "status", "meaning"], rows))
    return "".join(parts)


def _security(needed: list[JsonObject]) -> str:
    if not needed:
        return ""
    kinds = " or ".join(name for each in needed for name in each)
    return f"<p>Credentials: {kinds}{', or none' if {} in needed else ''}.</p>"


def _type(name: str, schema: JsonObject) -> str:
    required = schema.get("required", [])
    fields = [
        [_code(field), _schema(each), "always" if field in required else "sometimes"]
        for field, each in schema.get("properties", {}).items()
    ]
    return (
        f'<section id="{name}"><h3>{name}</h3>{_text(schema.get("description", ""))}'
        f"{_table('', ['field', 'type', 'present'], fields)}</section>"
    )


def _schema(schema: JsonObject) -> str:
    if "$ref" in schema:
        name = schema["$ref"].rsplit("/", 1)[-1]
        return f'<a href="#{name}">{name}</a>'
    if "anyOf" in schema:
        return " or ".join(_schema(each) for each in schema["anyOf"] if "$ref" in each or "type" in each)
    if "const" in schema or "enum" in schema:
        return ", ".join(_code(str(each)) for each in schema.get("enum", [schema.get("const")]))
    if schema.get("type") == "array":
        return f"list of {_schema(schema.get('items', {}))}"
    bounds = [f"{name} {_code(str(schema[name]))}" for name in _BOUNDS if name in schema]
    extra = _inline(schema["description"]) if "description" in schema else ""
    return ", ".join(filter(None, [escape(str(schema.get("type", "anything"))), *bounds, extra]))


def _table(caption: str, heads: list[str], rows: list[list[str]]) -> str:
    """Cells are HTML, and are not escaped here."""
    if not rows:
        return ""
    head = "".join(f'<th scope="col">{each}</th>' for each in heads)
    body = "".join("<tr>" + "".join(f"<td>{cell}</td>" for cell in row) + "</tr>" for row in rows)
    named = f"<caption>{caption}</caption>" if caption else ""
    return f"<table>{named}<thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>"


def _text(text: str) -> str:
    return "".join(f"<p>{_inline(part)}</p>" for part in text.split("\n\n") if part)


def _inline(text: str) -> str:
    """Escape `text`, and show what is between backticks as code."""
    return re.sub(r"`([^`]*)`", r"<code>\1</code>", escape(text))


def _code(text: str) -> str:
    return f"<code>{escape(text)}</code>"
