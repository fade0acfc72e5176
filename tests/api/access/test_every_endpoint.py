"""Every route and protocol against no token, a wrong prefix, the wrong right, an expired and a revoked token.

The right token is the control. It has only the row's right, and only under `in/`.

`answers.txt` records what each route answers to each other kind of credential. After an intended change, run
this file with `DAYFLY_RECORD=1`, and review the difference.
"""

import json
import os
from base64 import urlsafe_b64encode
from hashlib import md5, sha256
from pathlib import Path
from typing import NamedTuple

import pytest
from werkzeug.exceptions import HTTPException

from api import Feeds, HttpLimits, ServerStatistics, create_app
from api.access.grant import needs_of
from api.access.policy import ADMIN_PATHS_PREFIX
from api.access.rules import Credentials
from cluster.tokens.entry import Entry, key_of
from tests.api.access.endpoints import (
    ADMIN,
    ALL,
    FLAGS,
    FORM,
    PATCH,
    TUS,
    bearer,
    command,
    form,
    headers_of,
    private_node,
)
from tests.api.live import handshake, make_node
from tests.api.rawhttp import eventually, frame

RIGHTS = ("read", "post", "retract")
JSON, NDJSON = "Content-Type: application/json", "Content-Type: application/x-ndjson"
BYTES = b"SECRET bytes"
BATCH = json.dumps({"id": "in/batch", "size": 1, "sha256": sha256(b"x").hexdigest()}).encode() + b"\nx"


class Row(NamedTuple):
    """`ok` is the status for the right token, `elsewhere` for a wrong prefix.

    Where the node chooses the id or filters the answer, a wrong prefix succeeds, but shows and changes
    nothing under `in/`. Where the request names no id, it gets the answer for something that does not exist.
    """

    right: str
    line: str
    ok: int = 200
    body: bytes = b""
    headers: tuple[str, ...] = ()
    elsewhere: int = 403
    endless: bool = False


def record(id):
    return json.dumps({"id": id, "raw": "x", "signature": md5(b"x").hexdigest()}).encode()


ROWS = (
    *(Row("public", f"GET {path}") for path in ("/healthz", "/readyz", "/status", "/", "/static/main.js")),
    Row("public", "GET /v1/health"),
    *(
        Row("public", f"GET {path}")
        for path in ("/static/vendor/shaka-player.js", "/testpage", "/play/out/a")
    ),
    *(Row("public", f"{method} /v1/session") for method in ("GET", "DELETE")),
    Row("public", "POST /v1/session", 400),
    Row("public", "GET /v1/admin/proof", 404),  # a node in the test process has no administrator's file
    *(Row("admin", f"POST /v1/admin/{verb}", 404) for verb in ("reload", "stop")),
    *(Row("admin", f"POST /v1/admin/{verb}", 404, b"{}", (JSON,)) for verb in ("invite", "rekey")),
    Row("admin", "POST /v1/admin/tokens", 200, b'{"name": "new", "read": ["new/"]}', (JSON,)),
    Row("admin", "GET /v1/admin/tokens"),
    Row("admin", "DELETE /v1/admin/tokens/new"),
    Row("admin", "GET /v1/notify"),
    Row("admin", "PUT /v1/notify/new", 400, b"{}", (JSON,)),
    *(Row("admin", line, 404) for line in ("POST /v1/notify/new/test", "DELETE /v1/notify/new")),
    Row("everything", "GET /v1/warnings"),
    *(Row("any", f"GET {path}") for path in ("/v1/node", "/v1/account", "/in?up=1")),
    *(Row("any", f"GET {path}") for path in ("/docs", "/openapi.json", "/v1/phone")),
    Row("any", "POST /v1/account/token"),
    *(Row("everything", f"GET {path}") for path in ("/metrics", "/v1/peers", "/v1/stats")),
    Row("retract everything", "DELETE /v1/peers/nobody", 404),
    Row("retract everything", "DELETE /v1/warnings/damage", 204),
    # Reading one thing
    *(Row("read", f"GET {path}") for path in ("/v1/records/in/text", "/v1/series/in/value", "/in/value")),
    *(Row("read", f"GET {path}") for path in ("/v1/series/in/value?history=1", "/v1/plots/in/value")),
    *(Row("read", f"GET /v1/files/in/{rest}") for rest in ("file", "file?spread", "file?exact=1", "named")),
    *(Row("read", f"GET {path}") for path in ("/videos/in/file", "/file/in/file.bin", "/file/in/text.txt")),
    Row("read", "GET /v1/videos/in/film.mp4"),
    Row("read", "GET /v1/videos/in/film.mp4/manifest.mpd", 404),  # not encoded; see test_traps.py
    Row("read", "GET /v1/file-batches?ids=in/file", elsewhere=200),  # it leaves the file out
    Row("read", "GET /v1/files/in/file", 206, headers=("Range: bytes=0-7",)),
    Row("read", "GET /v1/files/in/file", 304, headers=("If-None-Match: *",)),
    Row("read", "GET /v1/records/in/text", 304, headers=("If-None-Match: *",)),
    Row("read", f"GET /v1/blobs/{sha256(BYTES).hexdigest()}", elsewhere=404),
    # Rights come before 404, 409 and 410.
    *(
        Row("read", f"GET {route}/in/{name}", status)
        for route in ("/v1/records", "/v1/series", "/v1/files", "/v1/videos", "/videos", "/file")
        for name, status in (("none", 404), ("gone", 410))
    ),
    Row("post", "PUT /v1/records/in/text", 409, b"other"),
    Row("post", "PUT /v1/files/in/file", 409, b"other"),
    Row("post", "POST /v1/uploads?id=in/file", 409, headers=(*TUS, "Upload-Length: 1")),
    Row("post", "POST /v1/jobs", 404, b'{"file_path": "in/none"}', (JSON,)),
    # Lists and feeds
    *(Row("read", f"GET {path}", elsewhere=200) for path in ("/v1/topics", "/v1/pauses", "/v1/status")),
    *(
        Row("read", f"GET {path}", elsewhere=200)
        for path in ("/v1/records", "/v1/records?search=secret", "/v1/series", "/v1/files", "/v1/jobs")
    ),
    Row("read", "GET /v1/records?prefix=in/&wait=1s"),
    *(Row("read", f"{method} /listAllRecentData", elsewhere=200) for method in ("GET", "POST")),
    Row("read", "GET /v1/stream?prefix=in/", endless=True),
    *(Row("read", f"GET /in/{kind}?poll=1&scheduled=1") for kind in ("json", "sse", "raw")),
    Row("read", "GET /in/json", endless=True),
    Row("read", "GET /in/auth"),
    Row("read", "GET /in,other/auth", 403),
    Row("read", "GET /in,other/json?poll=1", 403),
    # Without a handshake; `SOCKETS` has them with one.
    Row("read", "GET /in/ws", 400, elsewhere=400),
    *(Row("any", f"GET {path}", 426) for path in ("/v1/ws", "/websocket")),
    # Posting. A small POST takes the fast path, unless it has a header that only Quart reads.
    Row("post", "POST /v1/records", 201, record("in/a"), (JSON,)),
    Row("post", "POST /v1/records?wait=1", 201, record("in/b"), (JSON,)),
    Row("post", "POST /v1/records", 200, record("in/c"), (NDJSON,)),
    Row("post", "POST /v1/records", 201, b"x", elsewhere=201),
    Row("post", "PUT /v1/records/in/d", 201, b"x"),
    Row("post", "POST /postNewData", 200, record("in/e"), (JSON,)),
    Row("post", "POST /postNewData?slow", 200, record("in/f"), (JSON,)),
    Row("post", "PUT /v1/series/in/set", 201, b"1"),
    Row("post", "PUT /v1/series/in/plan?in=1h", 201, b"1"),
    Row("post", "POST /v1/ping/in/job?create=1", 201),
    *(Row("post", f"{method} /v1/ping/in/job") for method in ("GET", "PUT", "PATCH", "DELETE")),
    Row("post", "PUT /v1/files/in/g", 201, b"x"),
    Row("post", "PUT /v1/files/in/h?version=1", 201, b"x"),
    Row("post", "POST /v1/file-batches", 200, BATCH),
    Row("post", "POST /v1/files?id=in/i", 201, form("a"), (FORM,)),
    Row("post", "POST /v1/files", 201, form("a", "b"), (FORM,), elsewhere=201),
    *(Row("post", f"POST {path}", 200, form("a"), (FORM,), 200) for path in ("/upload", "/broadcast")),
    Row("post", "POST /upload/in/j", 201, form("a"), (FORM,)),
    Row("post", "POST /v1/uploads?id=in/k", 201, headers=(*TUS, "Upload-Length: 1")),
    Row("post", "GET {upload}", 200, headers=TUS, elsewhere=404),
    Row("post", "PATCH {upload}", 204, b"x", (*PATCH, "Upload-Offset: 0"), 404),
    Row("post", "POST {upload}", 204, b"x", (*PATCH, "Upload-Offset: 1"), 404),
    Row("post", "DELETE {upload}", 204, headers=TUS, elsewhere=404),
    Row("post", "POST /v1/jobs", 202, b'{"file_path": "in/film.mp4"}', (JSON,)),
    Row("post", "POST /v1/jobs", 202, b'{"file_path": "film.mp4"}', (JSON,), 404),
    Row("post", "POST /v1/jobs/{job}/retry", elsewhere=404),
    *(
        Row("post", f"{method} {path}", 200, body, headers)
        for method in ("POST", "PUT")
        for path, body in (("/", b'{"topic": "in"}'), ("/in", b"x"), ("/in/series", b"x"))
        for headers in ((), ("Connection: te",))
    ),
    *(
        Row("post", "POST /in", 200, b"x", (header,))
        for header in ("In: 1h", "Filename: a.txt", "Attach: https://example.org/a", "X-UnifiedPush: 1")
    ),
    *(Row("post", f"GET /in/{verb}") for verb in ("publish", "send", "trigger")),
    *(Row("post", f"PUT /in/series/{verb}") for verb in ("clear", "read")),
    Row("post", "DELETE /in/series"),
    # Retracting
    *(Row("retract", line) for line in ("PUT /v1/pauses/in/?for=1h", "DELETE /v1/pauses/in/")),
    Row("post", "PUT /v1/checks/in/check?in=1h", 200, BYTES),
    Row("read", "GET /v1/checks/in/check"),
    Row("read", "GET /v1/checks", elsewhere=200),
    Row("post", "PUT /v1/folders/in/", 200, b'{"origin": "o", "folders": [{"path": "SECRET"}]}'),
    Row("read", "GET /v1/folders/in/"),
    Row("retract", "DELETE /v1/folders/in/"),
    Row("retract", "DELETE /v1/jobs/{job}", elsewhere=404),
    *(Row("retract", f"DELETE /v1/{path}") for path in ("records/in/text", "series/in/value")),
    *(Row("retract", f"DELETE /v1/files/in/{rest}") for rest in ("file?exact=1", "named", "none")),
)


async def tokens_by_right(endpoints):
    """Return the token for each right and case."""
    everything = {**dict.fromkeys(RIGHTS, ALL), "encode": True}
    common = {
        "none": "",
        "expired": await endpoints.token(expires_ms=1, **everything),
        "revoked": await endpoints.token("revoked", **everything),
        "prefix": await endpoints.token(**dict.fromkeys(RIGHTS, ("other/",)), encode=True),
    }
    await endpoints.node.tokens.revoke("revoked")
    tokens = {
        right: common
        | {
            "lacking": await endpoints.token(**everything | {right: ()}),
            "right": await endpoints.token(**{right: ("in/",)}, encode=right == "post"),
        }
        for right in RIGHTS
    }
    return tokens | {
        "public": {"none": ""},
        "any": common | {"right": tokens["post"]["right"]},
        "everything": tokens["read"] | {"right": await endpoints.token(read=ALL)},
        "retract everything": tokens["retract"] | {"right": await endpoints.token(read=ALL, retract=ALL)},
        "admin": common | {"lacking": await endpoints.token(**everything), "right": ADMIN},
    }


def expected(row, case):
    if row.right == "public" or case == "right" or (row.right, case) == ("any", "prefix"):
        return row.ok
    if case in ("none", "expired", "revoked") or "/v1/admin/" in row.line or "/v1/notify" in row.line:
        return 401
    return row.elsewhere if case == "prefix" else 403


def held_inside(node):
    arrived = node.arrivals(0, 10_000, tombstones=True)
    return [record.digest for _, record in arrived if record and not record.id.startswith("other/")]


async def fill(endpoints, poster):
    for line in ("records/in/text", "records/in/gone", "files/in/file", "files/in/film.mp4"):
        await endpoints.json(f"PUT /v1/{line}", ADMIN, BYTES)
    for body in (b"SECRET 1", b"SECRET 2"):
        await endpoints.json("PUT /v1/files/in/named?version=1", ADMIN, body)
    await endpoints.json("PUT /v1/series/in/value", ADMIN, b"1")
    await endpoints.json("PUT /v1/checks/in/check?in=1h", ADMIN, BYTES)
    await endpoints.json("POST /in?in=1h", ADMIN, BYTES)
    await endpoints.json("DELETE /v1/records/in/gone", ADMIN)
    begun = await endpoints.ask("POST /v1/uploads", poster, b"", *TUS, "Upload-Length: 9")
    job = await endpoints.json("GET /v1/videos/in/film.mp4", ADMIN)
    return {"upload": begun.headers["location"], "job": job["key"]}


async def test_each_route_has_a_row_and_declares_its_right():
    """A new route cannot forget its check, because it fails here until it declares a right."""
    app = create_app(Feeds(make_node()), HttpLimits(), ServerStatistics())
    routes, covered = app.url_map.bind("node"), set()
    for row in ROWS:
        method, target = row.line.format(upload="/v1/uploads/x", job="x").split()
        try:
            covered.add((method, routes.match(target.partition("?")[0], method, return_rule=True)[0].rule))
        except HTTPException:
            pytest.fail(f"no route for the row {row.line}")
    rules = list(app.url_map.iter_rules())
    assert {(m, rule.rule) for rule in rules for m in rule.methods - {"HEAD", "OPTIONS"}} - covered == set()
    undeclared = [rule.rule for rule in rules if not needs_of(app.view_functions[rule.endpoint])]
    assert [path for path in undeclared if not path.startswith(ADMIN_PATHS_PREFIX)] == []
    sockets = app.asgi_websocket_class.args[0]
    assert set(sockets.by_path) <= {path.partition("?")[0] for _, path, _ in SOCKETS}


async def http_faults(endpoints, tokens):
    places, faults = await fill(endpoints, tokens["post"]["right"]), []
    for row in ROWS:
        line = row.line.format(**places)
        also_head = (
            line.startswith("GET ") and row.ok != 206 and (row.right == "read" or "{upload}" in row.line)
        )
        for asked in (line, line.replace("GET", "HEAD", 1))[: 1 + also_head]:
            for case, token in tokens[row.right].items():
                before = held_inside(endpoints.node)
                answer = await endpoints.ask(asked, token, row.body, *row.headers, head_only=row.endless)
                if answer.status != expected(row, case):
                    faults.append(f"{asked}, {case}: {answer.status} {answer.body[:150]}")
                leaks = b"SECRET" in answer.body or (answer.status == 200 and b'"in/' in answer.body)
                is_refused = case != "right" and row.right in RIGHTS
                if is_refused and ((leaks and row.right == "read") or held_inside(endpoints.node) != before):
                    faults.append(f"{asked}, {case}: showed or changed a record")
    return faults


SOCKETS = (
    ("read", "/v1/ws", {"op": "subscribe", "prefix": "in/"}),
    ("post", "/v1/ws", {"op": "post", "id": "in/socket", "raw": "x"}),
    ("retract", "/v1/ws", {"op": "retract", "id": "in/socket"}),
    ("read", "/websocket?prefix=in/&since=all", None),
    ("read", "/in/ws", None),
    ("read", "/in/ws?auth=", None),
)


async def socket_status(endpoints, path, message, token, *others):
    """Return 200 if the socket serves the request, or else the status of its refusal."""
    client, headers = await endpoints.server.client(), bearer(token)
    if path.endswith("auth="):
        path, headers = path + urlsafe_b64encode(f"Bearer {token}".encode()).decode() * bool(token), ()
    async with client.stream:
        await client.say(handshake(path, *headers, *others))
        if (status := (await client.answer(head_only=True)).status) != 101:
            return status
        if message:
            await client.say(frame(json.dumps(message).encode()))
            answer = json.loads((await client.until(b"}")).partition(b'{"event"')[2].join((b'{"event"', b"")))
            return answer["status"] if "code" in answer else 200
        if path.startswith("/websocket"):  # a publisher gets no record before the answer to its ping
            await client.say(frame(b"", 9) + frame(b"", 9))
            await client.until(b"\x8a\x00")
            return 200 if endpoints.feeds.statistics.open["raw"] else 403
        return 200


async def socket_faults(endpoints, tokens):
    faults = []
    for right, path, message in SOCKETS:
        for case, token in tokens[right].items():
            status = await socket_status(endpoints, path, message, token)
            await eventually(lambda: not any(endpoints.feeds.statistics.open.values()))
            if status != expected(Row(right, path), case):
                faults.append(f"{path} {message}, {case}: {status}")
    return faults


REDIS = (
    ("post", [("PUBLISH", "in", "x")], ":"),
    ("post", [("MULTI",), ("PUBLISH", "in", "x"), ("EXEC",)], "*1"),
    ("read", [("SUBSCRIBE", "in")], "*3"),
    ("read", [("PSUBSCRIBE", "in/*")], "*3"),
    ("read", [("PUBSUB", "NUMSUB", "in")], "*2"),
    ("everything", [("PUBSUB", "NUMPAT")], ":"),
)


async def redis_faults(endpoints, tokens):
    faults, codes = [], {"prefix": "-NOPERM", "lacking": "-NOPERM", "none": "-NOAUTH"}
    for right, commands, ok in REDIS:
        for case, token in tokens[right].items():
            for login in (("AUTH", token), ("AUTH", "anybody", token), ("HELLO", "2", "AUTH", "me", token)):
                before = held_inside(endpoints.node)
                async with endpoints.redis() as client:
                    replies = [await command(client, *login)] if token else []
                    if replies == ["*14"]:
                        await client.until(b"modules\r\n*0\r\n")
                    replies += [await command(client, *words) for words in commands]
                errors = [reply.split()[0] for reply in replies if reply.startswith("-")]
                if case == "right":
                    is_good = not errors and replies[-1].startswith(ok)
                else:
                    is_good = errors[:1] == [codes.get(case, "-WRONGPASS")] and replies[-1].startswith("-")
                    is_good &= held_inside(endpoints.node) == before
                if not is_good:
                    faults.append(f"{login[0]} {commands}, {case}: {replies}")
    return faults


async def test_each_endpoint_refuses_all_but_the_right_token():
    async with private_node() as endpoints:
        tokens = await tokens_by_right(endpoints)
        faults = [await each(endpoints, tokens) for each in (http_faults, socket_faults, redis_faults)]
    assert not any(faults), "\n".join(fault for some in faults for fault in some)


ANSWERS = Path(__file__).with_name("answers.txt")
INSIDE = dict.fromkeys(RIGHTS, ("in/",))
LOCAL = (
    Entry(key_of("filed"), "filed", **INSIDE, encode=True),
    Entry(key_of("account"), "account", ALL, ALL, password_hash="unused"),
)
PUBLIC = (Entry(key_of("public"), "public", ("in/",), ("in/",), anonymous=True),)

# A node's flags, its tokens file and its clients. The weak come first, so that they still find the records.
NODES = {
    "private": (FLAGS, LOCAL, "none account eye eye-cookie filed-cookie filed pen password admin"),
    "public": (FLAGS, PUBLIC, "none eye"),
    "writers": (Credentials(write_token=key_of("pen")), (), "none"),
    "readers": (Credentials(read_token=key_of("eye")), (), "remote none eye"),
    "open": (Credentials(), LOCAL, "remote filed-remote none"),
}


def is_miss(row):
    return row.ok == 409 or row.line.endswith(("/none", "/gone"))


# Where the rules decide by the path alone, before any route is found.
STRAYS = (
    *(f"GET {path}" for path in ("/v1/none", "/v1/admin/none", "/static/a/b", "/in", "//in/trigger")),
    *(f"POST {path}" for path in ("/healthz", "/testpage", "/user", "/user/ann", "/upABCDEFGHIJKL")),
    *(f"PUT {path}" for path in ("/v1/session", "/listAllRecentData")),
    *(f"DELETE {path}" for path in ("/v1/none", "/v1/uploads/a/b", "/in")),
    *(f"OPTIONS {path}" for path in ("/", "/v1/session", "/v1/uploads")),
)
RECORDED = (
    *(Row("any", line) for line in STRAYS),
    Row("any", "GET /in", headers=("Accept: text/html",)),
    Row("any", "GET /in/auth?auth=" + urlsafe_b64encode(b"Bearer eye").decode()),
    Row("any", "GET /testpage", body=b"x" * 5000),
    Row("any", "POST /upload/clip", body=form("a"), headers=(FORM,)),
    # One row for each method and path. The others vary what the route does, not whom it serves.
    *{row.line.partition("?")[0]: row for row in ROWS if not is_miss(row)}.values(),
)


def cell(answer):
    return f"{answer.status}{'L' * (b'on its own machine' in answer.body)}"


async def redis_cell(endpoints, commands, client):
    login = {"password": ("ann", "word"), "admin": (ADMIN,), "none": ()}.get(client, (client,))
    if "-" in client or client in ("account", "remote"):
        return "."
    async with endpoints.redis() as connection:
        replies = [await command(connection, *words) for words in [("AUTH", *login)] * bool(login) + commands]
    return next((reply.split()[0][1:] for reply in replies if reply.startswith("-")), "ok")


async def answers_of(endpoints, clients):
    """Yield each request with its answers, one for each client."""
    places = await fill(endpoints, ADMIN)
    sent = [headers_of(endpoints, client) for client in clients]
    for row in RECORDED:
        line, ask = row.line.format(**places), endpoints.ask
        answers = [await ask(line, "", row.body, *row.headers, *own, head_only=row.endless) for own in sent]
        yield " ".join((row.line, *row.headers[-1:])), [cell(answer) for answer in answers]
    for _, path, message in SOCKETS[:-1]:
        statuses = []
        for own in sent:
            await eventually(lambda: not any(endpoints.feeds.statistics.open.values()))
            statuses.append(str(await socket_status(endpoints, path, message, "", *own)))
        yield f"WebSocket {path} {message['op'] if message else ''}", statuses
    for _, commands, _ in REDIS:
        name = " ".join(word for words in commands for word in words)
        yield f"Redis {name}", [await redis_cell(endpoints, commands, client) for client in clients]


@pytest.mark.heavy
async def test_each_kind_of_credential_gets_its_recorded_answers():
    names, table = [], []
    for flags, entries, clients in NODES.values():
        async with private_node(flags) as endpoints:
            endpoints.node.tokens.set_local(entries)
            rows = [row async for row in answers_of(endpoints, clients.split())]
        names = [name.strip() for name, _ in rows]
        table.append([" ".join(cells) for _, cells in rows])
    lines = [
        "# Columns: " + " | ".join(f"{name}: {clients}" for name, (_, _, clients) in NODES.items()),
        "# `pen` is --write-token, `eye` --read-token, and `filed` in --tokens-file. L is `local-only`.",
        *(" | ".join(cells) for cells in zip(*table, names, strict=True)),
    ]
    if os.environ.get("DAYFLY_RECORD"):
        ANSWERS.write_text("\n".join(lines) + "\n")
    assert lines == ANSWERS.read_text().splitlines()
