"""Bad input gets a quick answer with the right status and a clear message, and leaves nothing in memory.

The same table of cases is sent in four ways: to the original broadcaster's route, as JSON, as a line of a
batch, and as a plain body.
"""

import http.client
import json
import time
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from api.errors import STATUS_BY_CODE, TITLE_BY_CODE
from tests.api.nodes import lone_node, rss_mb
from tests.processes import Answer, NodeProcess
from validator import sign

SECRET = "hunter2"
"""Part of the payloads. No error message may repeat it."""

GROWTH_MB_MAX = 32
"""Allowed growth of memory, in MB.

Python may keep about 20 MB of the largest bodies for later use. A real leak is larger.
"""

MIB = 1 << 20
BODY_BYTES_MAX = 8 * MIB


@dataclass(frozen=True)
class Case:
    """One bad body and the expected error codes.

    `code` is for the /v1 routes. It is empty if the body is harmless and gets stored. `seed_code` is for the
    original broadcaster's route, if it differs.
    """

    name: str
    body: bytes
    code: str
    seed_code: str | None = None

    def expected(self, route: str) -> str:
        return self.seed_code if route == "seed" and self.seed_code is not None else self.code


def record(id: object = "bad", raw: object = SECRET, signature: object = None, more: str = "") -> bytes:
    """Return a record as JSON. `more` is the text of additional fields."""
    if signature is None:
        signature = sign(raw) if isinstance(raw, str) and raw.isascii() else "0" * 32
    fields = {"id": id, "raw": raw, "signature": signature}
    return (json.dumps(fields)[:-1] + (", " + more if more else "") + "}").encode()


def levels(count: int) -> bytes:
    """Return a record with an unknown field, nested `count` levels deep in total."""
    return record(f"deep {count}", more='"x":' + "[" * (count - 1) + "]" * (count - 1))


def typed(field: str, value: str) -> bytes:
    """Return a record in which one field has this JSON value."""
    texts = {"id": '"bad"', "raw": f'"{SECRET}"', "signature": f'"{sign(SECRET)}"'} | {field: value}
    return ("{" + ",".join(f'"{k}":{v}' for k, v in texts.items()) + "}").encode()


OTHER_TYPES = ("1", "true", "[]", "{}", f'["{SECRET}"]', "1.5", "1e999", "-0")

CASES = [
    # --- not JSON
    Case("empty", b"", "bad-json"),
    Case("words", SECRET.encode(), "bad-json"),
    Case("half", record()[:-1], "bad-json"),
    Case("trailing", record() + b"x", "bad-json"),
    Case("single quotes", b"{'raw':'hunter2'}", "bad-json"),
    Case("NaN", typed("raw", "NaN"), "bad-json"),
    Case("Infinity", typed("raw", "-Infinity"), "bad-json"),
    Case("utf-16, cut off", json.dumps({"raw": SECRET}).encode("utf-16")[:-1], "bad-json"),
    Case("byte order mark", b"\xef\xbb\xbf" + record("marked"), ""),
    Case("invalid utf-8 in raw", typed("raw", '"?"').replace(b"?", b"\xff"), "bad-json"),
    Case("invalid utf-8 in id", typed("id", '"?"').replace(b"?", b"\xc3\x28"), "bad-json"),
    Case("overlong utf-8", typed("raw", '"?"').replace(b"?", b"\xc0\xaf"), "bad-json"),
    Case("surrogate as utf-8", typed("raw", '"?"').replace(b"?", b"\xed\xa0\x80"), "bad-json"),
    Case("nul byte in a string", typed("raw", '"\x00"'), "bad-json"),
    # --- very many items or levels
    Case("100,000 arrays", b"[" * 100_000, "bad-json"),
    Case("100,000 objects", b'{"raw":' * 100_000, "bad-json"),
    Case("4 million arrays", b"[" * 4_000_000, "bad-json"),
    Case("900,000 digits as raw", typed("raw", "9" * 900_000), "bad-json"),
    Case("900,000 digits ignored", record("digits", more='"x":' + "9" * 900_000), ""),
    Case("80,000 keys", record("keys", more=",".join(f'"k{i}":1' for i in range(80_000))), ""),
    Case("a million small strings", record("strings", more='"x":[' + '"",' * MIB + '""]'), ""),
    Case("a million pairs", record("pairs", more='"x":[' + "[]," * MIB + "[]]"), ""),
    Case("100 levels", levels(100), ""),
    Case("400,000 levels", levels(400_000), "bad-json"),
    # --- JSON with the wrong structure
    *(
        Case(f"{top} at the top", top.encode(), "bad-json")
        for top in ("[]", "null", "1", f'"{SECRET}"', "true")
    ),
    Case("array of records", b"[" + record() + b"]", "bad-json"),
    *(
        Case(f"{field} is {value}", typed(field, value), "bad-json")
        for field in ("id", "raw", "signature")
        for value in OTHER_TYPES
    ),
    Case("raw is null", typed("raw", "null"), "bad-json"),
    Case("id is null", typed("id", "null"), "", "bad-json"),
    Case("signature is null", typed("signature", "null").replace(b'"bad"', b'"unsigned"'), "", "bad-json"),
    Case("no raw", b'{"id":"bad","signature":"x"}', "bad-json", "empty-field"),
    Case("no id", typed("x", "1").replace(b'"id":"bad",', b""), "", "empty-field"),
    Case("nothing", b"{}", "bad-json", "empty-field"),
    Case("raw twice", b'{"raw":"first",' + record("twice")[1:], ""),
    # --- values that are not allowed
    Case("empty id", record(""), "bad-json", "empty-field"),
    Case("empty raw", record(raw=""), "empty-field"),
    Case("empty signature", record(signature=""), "empty-field"),
    Case("surrogate in id", record("\ud800"), "bad-json"),
    Case("surrogate in raw", record(raw=SECRET + "\udfff"), "bad-json"),
    Case("surrogates the wrong way round", record(raw="\udc00\ud800"), "bad-json"),
    *(Case(f"U+{ord(c):04X} in id", record(f"a{c}b"), "bad-id") for c in "\x00\n\r\t\x1b\x7f\x85\x9b"),
    Case("another signature", record(signature="0" * 32), "bad-signature"),
    Case("signature with spaces", record(signature=f" {sign(SECRET)} "), "bad-signature"),
    Case("signature of another raw", record(signature=sign("other")), "bad-signature"),
    Case("signature of 257 bytes", record(signature="f" * 257), "too-large"),
    Case("id of 257 bytes", record("x" * 257), "too-large"),
    Case("id of 258 bytes in 129 characters", record("\u00e9" * 129), "too-large"),
    Case("raw of 1 MiB and a byte", record(raw=(SECRET * MIB)[: MIB + 1]), "too-large"),
    Case("raw of 6 MiB in escapes", record(raw="\x01" * MIB + "x"), "too-large"),
]

PLAIN = [
    Case("empty", b"", "empty-field"),
    Case("invalid utf-8", SECRET.encode() + b"\x81", "bad-request"),
    Case("utf-16 with a mark", SECRET.encode("utf-16"), ""),
    Case("surrogate as utf-8", b"\xed\xa0\x80", "bad-request"),
    Case("1 MiB and a byte", b"x" * (MIB + 1), "too-large"),
    Case("8 MiB", b"x" * BODY_BYTES_MAX, "too-large"),
    Case("1 MiB", b"x" * MIB, ""),
    Case("control characters", b"\x00\x1b[31m\r\n", ""),
]

TYPES = {
    "seed": ("/postNewData", "application/json;"),
    "json": ("/v1/records", "application/json"),
    "line": ("/v1/records", "application/x-ndjson"),
    "plain": ("/v1/records", "text/plain"),
}

ALL = [
    *(
        (route, c)
        for route in ("seed", "json", "line")
        for c in CASES
        if route != "line" or c.name not in ("empty", "utf-16, cut off")
    ),
    *(("plain", c) for c in PLAIN),
]


@pytest.fixture(scope="module")
def node() -> Iterator[NodeProcess]:
    """Start one node for all tests in this file."""
    with lone_node() as node:
        node.post("here before", "before")
        yield node


def put_to(node: NodeProcess, route: str, case: Case) -> Answer:
    path, content_type = TYPES[route]
    return node.ask("POST", path, case.body, content_type=content_type)


def check(answer: Answer, route: str, case: Case) -> None:
    """Compare an answer with the table."""
    code = case.expected(route)
    assert SECRET.encode() not in answer.body
    assert len(answer.body) < 1000
    if route == "seed":
        assert answer.status == (STATUS_BY_CODE[code] if code else 200)
        assert answer.json()["result"] is not bool(code)
        assert answer.json()["msg"]
        return
    said = answer.json()
    if route == "line":
        assert answer.status == (said["status"] if code else 200)
    else:
        assert answer.status == said["status"]
        assert answer.headers["content-type"] == f"application/{'problem+' if code else ''}json"
    assert said.get("code", "") == code
    assert said["status"] in ((STATUS_BY_CODE[code],) if code else (200, 201))
    if code:
        assert said["detail"].isprintable()
        assert 8 < len(said["detail"]) < 200


@pytest.mark.parametrize(("route", "case"), ALL, ids=lambda v: v if isinstance(v, str) else v.name)
def test_bad_input_gets_the_right_status_and_a_clear_message(
    node: NodeProcess, route: str, case: Case
) -> None:
    """The answer is a known error code or success, never a 5xx status, and does not repeat the payload."""
    check(put_to(node, route, case), route, case)


@pytest.mark.heavy
def test_the_messages_name_the_field() -> None:
    """The error message for bad input says enough to correct it."""
    with lone_node() as node:
        said = {c.name: put_to(node, "json", c).json().get("detail", "") for c in CASES}
    assert "$.raw" in said["raw is 1"]
    assert "$.id" in said["id is []"]
    assert "$.signature" in said["signature is true"]
    assert "`raw`" in said["no raw"]
    assert "nested too deeply" in said["400,000 levels"]
    assert "control character" in said["U+0000 in id"]
    assert "256 bytes" in said["id of 257 bytes"]
    assert str(MIB) in said["raw of 1 MiB and a byte"]
    assert "MD5" in said["signature with spaces"]


# --- bodies that are too large --------------------------------------------------------------------------


def chunked(node: NodeProcess, path: str, size: int) -> Answer:
    """Send a body in chunks, without a Content-Length."""
    connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=20)
    pieces = (b"x" * min(65536, size - at) for at in range(0, size, 65536))
    connection.request("POST", path, pieces, {"content-type": "text/plain"}, encode_chunked=True)
    answer = connection.getresponse()
    with answer:
        body = answer.read()
    connection.close()
    return Answer(answer.status, {k.lower(): v for k, v in answer.getheaders()}, body)


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("path", ["/v1/records", "/postNewData", "/v1/records/large"])
@pytest.mark.parametrize("size", [BODY_BYTES_MAX + 1, 3 * BODY_BYTES_MAX])
def test_a_body_beyond_the_bound_is_413_announced_or_not(node: NodeProcess, path: str, size: int) -> None:
    """With a Content-Length, the body is refused before it is read. In chunks, it is refused at the limit.

    The client always gets the error message.
    """
    method = "PUT" if path.endswith("large") else "POST"
    announced = node.ask(method, path, b"x" * size)
    answers = [announced] if method == "PUT" else [announced, chunked(node, path, size)]
    for answer in answers:
        assert answer.status == 413
        if path.startswith("/v1"):
            assert answer.json()["code"] == "too-large"
            assert str(BODY_BYTES_MAX) in answer.json()["detail"]
        else:
            assert answer.json() == {"result": False, "msg": TITLE_BY_CODE["too-large"]}
    assert node.ask("GET", "/healthz").status == 200


def test_a_body_of_exactly_the_bound_reaches_the_handler(node: NodeProcess) -> None:
    """A body of exactly the maximum size is read. It is refused only because its text is too long."""
    assert "raw is too long" in node.ask("POST", "/v1/records", b"x" * BODY_BYTES_MAX).json()["detail"]
    assert "raw is too long" in chunked(node, "/v1/records", BODY_BYTES_MAX).json()["detail"]


@pytest.mark.parametrize(
    ("method", "path"), [("PUT", "/postNewData"), ("GET", "/postNewData"), ("PUT", "/v1/records")]
)
def test_a_wrong_method_with_a_bad_body_is_405(node: NodeProcess, method: str, path: str) -> None:
    """The method of a request is checked first. If it is wrong, the body is not parsed."""
    answer = node.ask(method, path, b"[" * 100_000)
    assert answer.status == 405
    assert "POST" in answer.headers["allow"]


# --- all cases, many times ------------------------------------------------------------------------------


@pytest.mark.heavy
def test_bad_input_costs_no_memory_and_harms_nothing(
    node: NodeProcess, capsys: pytest.CaptureFixture[str]
) -> None:
    """Send the whole table six times.

    Answers stay quick, memory stays flat, the list of records is valid, and the log warns only of refused
    lines, whose batch gets 200.
    """

    def run() -> tuple[float, str]:
        worst = (0.0, "")
        for route, case in ALL:
            start = time.perf_counter()
            check(put_to(node, route, case), route, case)
            worst = max(worst, (time.perf_counter() - start, f"{route}: {case.name}"))
        return worst

    def held_mb() -> float:
        return float(node.get("/v1/node")["bytes"]) / 1e6

    run()
    worst, sizes_mb = (0.0, ""), list[float]()
    for _ in range(6):
        worst = max(worst, run())
        sizes_mb.append(rss_mb(node) - held_mb())
    # Python keeps a different amount of memory after each run. A leak would remain in all of them.
    growth = min(sizes_mb[3:]) - min(sizes_mb[:3])
    with capsys.disabled():
        print(f"\nslowest bad input {worst[0] * 1000:.0f} ms ({worst[1]}), memory {growth:+.1f} MB")
    assert abs(growth) < GROWTH_MB_MAX
    listed = node.listing()
    assert listed[0] == {"id": "before", "raw": "here before", "signature": sign("here before")}
    ids = {r["id"] for r in listed}
    assert {"digits", "keys", "strings", "pairs", "deep 100", "twice", "unsigned"} <= ids
    assert "bad" not in ids
    assert all(r["signature"].lower() == sign(r["raw"]) for r in listed)
    log = node.log.read_text()
    assert SECRET not in log
    warned = {entry["event"] for entry in map(json.loads, log.splitlines()) if entry["level"] != "info"}
    assert warned == {"refused a line of a batch"}
