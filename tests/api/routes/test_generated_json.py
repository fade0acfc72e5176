"""Other languages' libraries write `null` for what is missing and 600.0 for 600, and need a charset."""

import json
import re

import pytest
from websockets.sync.client import connect

from dayfly import Client
from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly

NDJSON = "application/x-ndjson"


@pytest.fixture(scope="module")
def node():
    with lone_node() as started:
        yield started.wait_ready()


def by_socket(node, fields):
    with connect(f"ws://127.0.0.1:{node.port}/v1/ws", proxy=None) as socket:
        socket.send(json.dumps({"op": "post", **fields}))
        socket.recv()


def by_python(node, fields):
    with Client(node.url) as client:
        client.post(**fields)


WAYS = {
    "one": lambda node, fields: node.ask(
        "POST", "/v1/records", json.dumps(fields), content_type="application/json"
    ),
    "batch": lambda node, fields: node.ask("POST", "/v1/records", json.dumps(fields), content_type=NDJSON),
    "lines": lambda node, fields: dayfly(
        "post", "--lines", "--json", "--node", node.url, stdin=json.dumps(fields).encode()
    ),
    "socket": by_socket,
    "python": by_python,
}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(
    ("case", "fields", "stored"),
    [
        ("null", {"attributes": {"title": None, "tags": "a"}}, {"tags": "a"}),
        ("only-null", {"attributes": {"title": None}}, {}),
        ("none", {"attributes": None, "ttl": None}, {}),
        ("float", {"ttl": 600.0}, {"ttl": "600"}),
    ],
)
def test_null_is_no_attribute_and_a_whole_number_may_have_a_point(node, way, case, fields, stored):
    WAYS[way](node, {"id": f"{way}/{case}", "raw": "x", **fields})
    record = node.get(f"/v1/records/{way}/{case}")
    assert (record["raw"], record.get("attributes", {})) == ("x", stored)


@pytest.mark.parametrize("ttl", [600.5, 1e300, True])
def test_any_other_ttl_is_still_refused(node, ttl):
    assert WAYS["one"](node, {"raw": "x", "ttl": ttl}).status == 400


@pytest.mark.parametrize(
    ("path", "accept", "kind"),
    [
        ("/v1/stream", "*/*", "text/event-stream"),
        ("/v1/stream", NDJSON, NDJSON),
        ("/v1/stream?newest=1", NDJSON, NDJSON),
        ("/v1/records", NDJSON, NDJSON),
        ("/v1/files", NDJSON, NDJSON),
        ("/topic/json?poll=1", "*/*", NDJSON),
        ("/v1/ping/job?create=1", "*/*", "text/plain"),
        ("/healthz", "*/*", "text/plain"),
        ("/", "text/html", "text/html"),
    ],
)
def test_texts_name_their_charset(node, path, accept, kind):
    """Without it, Python's `requests` reads `text/*` as Latin-1, and yields the lines of NDJSON as bytes."""
    with node.connect() as socket, socket.makefile("rb") as answer:
        socket.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\nAccept: {accept}\r\n\r\n".encode())
        head = b"".join(iter(answer.readline, b"\r\n")).decode()
    assert re.findall("content-type: (.*)\r", head, re.IGNORECASE) == [f"{kind}; charset=utf-8"]
