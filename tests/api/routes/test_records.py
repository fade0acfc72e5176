"""`/v1/records`: post and read single records, and the headers for caches."""

import json
from collections.abc import Iterator
from functools import partial
from typing import Any
from urllib.parse import quote

import pytest

from tests.api.nodes import lone_node
from tests.processes import Answer, NodeProcess, wait_until
from validator import sign

NDJSON = "application/x-ndjson"

ODD_IDS = (
    *(
        "a b",
        "a/b",
        "/lead",
        "//two",
        "trail/",
        "a//b",
        "a/..",
        "a/../b",
    ),
    *("%", "a%2Fb", "%00", "%zz", "100%", "a?b#c", "a;b=c", "a+b", "a&b=c", "*", "~", "\\", '"', "'", "<x>"),
    *(
        "\N{LATIN SMALL LETTER E WITH ACUTE}",
        "\N{BUTTERFLY}",
        "\u202eabc",
        "\ufffd",
        "x" * 256,
        "\u00e9" * 128,
    ),
)


@pytest.fixture(scope="module")
def node() -> Iterator[NodeProcess]:
    """Start one node for all tests in this file. Each test uses its own ids."""
    with lone_node() as node:
        yield node.wait_ready()  # until then, a miss can be 503 instead of 404


def post_json(node: NodeProcess, **fields: Any) -> Answer:
    return node.ask("POST", "/v1/records", json.dumps(fields), content_type="application/json")


# --- post -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "headers",
    [
        {"content_type": "application/x-www-form-urlencoded"},
        {"content_type": "text/plain; charset=utf-8"},
        {"content_type": "application/octet-stream"},
        {"content_type": ";;;"},
        {},
    ],
)
def test_a_body_of_any_other_type_is_the_raw(node: NodeProcess, headers: dict[str, str]) -> None:
    """With `curl -d 'temp=21&unit=c'`, the whole body is the text of the record. It is not read as a form."""
    raw = "temp=21&unit=c+%20 é\n"
    answer = node.ask("POST", "/v1/records", raw.encode(), **headers)
    assert answer.status == 201
    receipt = answer.json()
    record = node.get(answer.headers["location"])
    assert record["raw"] == raw
    assert record["signature"] == receipt["signature"] == sign(raw)
    assert record["id"] == receipt["id"]
    assert answer.headers["location"] == f"/v1/records/{receipt['id']}"
    assert len(receipt["id"]) == 26


def test_a_receipt_says_what_is_held_and_until_when(node: NodeProcess) -> None:
    """The answer to a post has the id, time stamp, expiry, digest, signature and size of the record."""
    answer = post_json(node, id="receipt", raw="häll")
    limits, record = node.get("/v1/node")["limits"], node.get("/v1/records/receipt")
    assert answer.headers["content-type"] == "application/json"
    assert answer.json() == {
        "status": 201,
        "id": "receipt",
        "result": "stored",
        "time_stamp": record["time_stamp"],
        "expires_at": record["time_stamp"] + limits["ttl_ms"],
        "digest": record["digest"],
        "signature": sign("häll"),
        "size": 5,
    }


def test_the_same_again_is_200_and_another_raw_is_409(node: NodeProcess) -> None:
    """A client may safely repeat a post. A different text under the same id is refused."""
    first = post_json(node, id="again", raw="x")
    again = post_json(node, id="again", raw="x", signature=sign("x").upper())
    other = post_json(node, id="again", raw="y")
    assert (first.status, again.status, other.status) == (201, 200, 409)
    assert again.json() == first.json() | {"status": 200, "result": "exists"}
    assert again.headers["location"] == first.headers["location"] == "/v1/records/again"
    assert other.headers["content-type"] == "application/problem+json"
    assert (other.json()["code"], other.json()["status"]) == ("id-conflict", 409)
    assert node.get("/v1/records/again")["raw"] == "x"


def test_other_json_is_refused_with_two_ways_that_work(node: NodeProcess) -> None:
    """Many programs post JSON of their own, such as `{"temp":21}`. The error names two ways to store it."""
    other = '{"temp":21}'
    detail = post_json(node, temp=21).json()["detail"]
    assert "field `raw`" in detail
    assert post_json(node, raw=other).status == 201
    assert "Content-Type: text/plain" in detail
    assert node.ask("POST", "/v1/records", other, content_type="text/plain").status == 201


@pytest.mark.parametrize(("method", "path"), [("POST", "/v1/records"), ("PUT", "/v1/records/form")])
def test_a_web_form_is_refused_with_the_way_to_post_a_file(node: NodeProcess, method: str, path: str) -> None:
    """`curl -F file=@f.txt` sends a form. Its text has boundaries and headers that nobody wants to store."""
    form = "--x\r\nContent-Disposition: form-data; name=file; filename=f.txt\r\n\r\nhello\r\n--x--\r\n"
    answer = node.ask(method, path, form, content_type="Multipart/Form-Data; boundary=x")
    assert (answer.status, answer.json()["code"]) == (400, "bad-request")
    assert "curl --data-binary @FILE" in answer.json()["detail"]


def test_generated_ids_sort_in_the_order_of_posting(node: NodeProcess) -> None:
    """Ids made by the node sort by time if the posts are in different milliseconds."""
    ids: list[str] = []

    def clock_moved_on(since_ms: int) -> bool:
        return int(node.get("/v1/node")["wall_ms"]) > since_ms

    for _ in range(5):
        receipt = node.post("x")
        ids.append(receipt["id"])
        wait_until(partial(clock_moved_on, receipt["time_stamp"]), "the clock moves on")
    assert ids == sorted(set(ids))


def test_a_batch_gets_one_result_a_line_in_its_order(node: NodeProcess) -> None:
    """Every line of a batch has its own result, in order. A bad line does not affect the others."""
    node.post("held", "batch/held")
    lines: list[tuple[str, int, str]] = [
        ('{"id":"batch/1","raw":"a"}', 201, ""),
        ("nonsense", 400, "bad-json"),
        ('{"id":"batch/held","raw":"held"}', 200, ""),
        ('{"id":"batch/held","raw":"else"}', 409, "id-conflict"),
        ('{"id":"batch/2","raw":""}', 400, "empty-field"),
        ('{"id":"batch/3","raw":"a","signature":"00"}', 400, "bad-signature"),
        ('{"id":"batch/4\\u0000","raw":"a"}', 400, "bad-id"),
        ('{"id":7,"raw":"a"}', 400, "bad-json"),
        ('{"id":"","raw":"a"}', 400, "bad-json"),
        (json.dumps({"id": "batch/5", "raw": "x" * (1 << 20) + "x"}), 413, "too-large"),
        ('{"id":"batch/1","raw":"a"}', 200, ""),
        ('  {"id":"batch/6","raw":"a\\n"}  \r', 201, ""),
        ('{"raw":"a"}', 201, ""),
    ]
    body = "\n\n".join(line for line, _, _ in lines) + "\n"
    answer = node.ask("POST", "/v1/records", body.encode(), content_type=NDJSON)
    assert (answer.status, answer.headers["content-type"]) == (413, NDJSON)
    assert answer.body.endswith(b"\n")
    results = [json.loads(line) for line in answer.body.splitlines()]
    assert [(r["status"], r.get("code", "")) for r in results] == [(s, c) for _, s, c in lines]
    assert results[3]["id"] == "batch/held"
    assert all(r["detail"] for r in results if r["status"] >= 400)
    assert all(r["result"] in ("stored", "exists") for r in results if r["status"] < 400)
    assert node.get("/v1/records/batch/6")["raw"] == "a\n"


def test_an_empty_batch_is_an_empty_answer(node: NodeProcess) -> None:
    """A batch without records gives status 200 and an empty body."""
    answer = node.ask("POST", "/v1/records", "\n \n\r\n", content_type=NDJSON)
    assert (answer.status, answer.body) == (200, b"")


@pytest.mark.heavy
def test_a_batch_has_a_largest_number_of_lines(node: NodeProcess) -> None:
    """A batch may have ten thousand lines. With one more, none of them is stored."""
    lines = [f'{{"id":"many/{i % 3}","raw":"x"}}' for i in range(10_000)]
    fits = node.ask("POST", "/v1/records", "\n".join(lines) + "\n\n", content_type=NDJSON)
    assert (fits.status, len(fits.body.splitlines())) == (200, 10_000)
    over = node.ask(
        "POST", "/v1/records", "\n".join(['{"id":"more","raw":"x"}', *lines]), content_type=NDJSON
    )
    assert (over.status, over.json()["code"]) == (413, "too-large")
    assert node.ask("GET", "/v1/records/more").status == 404


# --- put and get by id ----------------------------------------------------------------------------------


@pytest.mark.parametrize("id", ODD_IDS, ids=repr)
def test_an_odd_id_makes_the_round_trip(node: NodeProcess, id: str) -> None:
    """Ids may contain slashes, dots, percent signs and any script.

    The address in the header Location leads back to the record.
    """
    path = f"/v1/records/{quote(id, safe='')}"
    put = node.ask("PUT", path, "odd")
    assert put.status in (200, 201)
    assert put.headers["location"] == path
    assert put.json()["id"] == id
    posted = post_json(node, id=id, raw="odd")
    assert (posted.status, posted.headers["location"]) == (200, path)
    got = node.ask("GET", path)
    assert (got.status, got.json()["id"], got.json()["raw"]) == (200, id, "odd")


@pytest.mark.parametrize("id", ["plain/with/slashes", "/lead", "//two", "a//b", "trail/", "a/../b", "a/./b"])
def test_slashes_need_no_encoding(node: NodeProcess, id: str) -> None:
    """Slashes in an id work without percent encoding, and the path is not simplified."""
    assert node.ask("PUT", f"/v1/records/{id}", "odd").json()["id"] == id
    assert node.get(f"/v1/records/{id}")["id"] == id


@pytest.mark.parametrize("path", ["%ff", "a%c3", "%ed%a0%80", "%c0%af"])
def test_a_path_that_is_no_utf_8_is_refused(node: NodeProcess, path: str) -> None:
    """An id in the address must be valid UTF-8.

    Otherwise the record would be stored under a different id than the client wanted.
    """
    for method in ("PUT", "GET"):
        answer = node.ask(method, f"/v1/records/{path}", "x" if method == "PUT" else None)
        assert (answer.status, answer.json()["code"]) == (400, "bad-id")


@pytest.mark.parametrize("path", ["%00", "a%0D%0Ab", "a%0A", "%0A", "%7f", "%C2%85"])
def test_a_path_with_control_characters_is_refused(node: NodeProcess, path: str) -> None:
    """An id must not contain control characters, which could damage headers or log lines."""
    answer = node.ask("PUT", f"/v1/records/{path}", "x")
    assert (answer.status, answer.json()["code"]) == (400, "bad-id")


def test_put_is_idempotent_and_conflicts_like_post(node: NodeProcess) -> None:
    """PUT answers 201 for a new record, 200 for the same again, and 409 for a different text.

    The content type makes no difference.
    """
    first = node.ask("PUT", "/v1/records/put", '{"raw":1}', content_type="application/json")
    again = node.ask("PUT", "/v1/records/put", '{"raw":1}', content_type="text/plain")
    other = node.ask("PUT", "/v1/records/put", "else")
    assert (first.status, again.status, other.status) == (201, 200, 409)
    assert node.get("/v1/records/put")["raw"] == '{"raw":1}'
    for body, code in ((b"", "empty-field"), (b"\x81", "bad-request")):
        assert node.ask("PUT", "/v1/records/put2", body).json()["code"] == code


def test_a_put_that_names_two_ids_is_refused(node: NodeProcess) -> None:
    answer = node.ask("PUT", "/v1/records/in-path", "text", dayfly_id="in-header")
    assert (answer.status, answer.json()["code"]) == (400, "bad-request")
    assert "another `id` than its path" in answer.json()["detail"]
    assert node.ask("PUT", "/v1/records/in-path", "text", dayfly_id="in-path").status == 201


def test_a_record_is_shown_with_its_life_and_identity(node: NodeProcess) -> None:
    """`GET /v1/records/{id}` returns the record with its time stamp, expiry time, digest and size."""
    node.post("x", "shown")
    record = node.get("/v1/records/shown")
    assert set(record) == {"id", "raw", "signature", "time_stamp", "expires_at", "digest", "size"}
    assert record["expires_at"] - record["time_stamp"] == 24 * 3600 * 1000
    assert len(bytes.fromhex(record["digest"])) == 32


def test_what_has_not_changed_is_not_sent_again(node: NodeProcess) -> None:
    """The ETag of a record is its digest. A client that already has the record gets 304 without a body."""
    node.post("x", "etag")
    got = node.ask("GET", "/v1/records/etag")
    etag = got.headers["etag"]
    assert etag == f'"{got.json()["digest"]}"'
    for match in (etag, f'"other", {etag}', f"W/{etag}", "*"):
        answer = node.ask("GET", "/v1/records/etag", if_none_match=match)
        assert (answer.status, answer.body) == (304, b""), match
        assert answer.headers["etag"] == etag
        assert answer.headers["cache-control"] == "no-cache"
        # a cache copies this header to its stored answer
        assert answer.headers["content-type"] == "application/json"
    assert node.ask("GET", "/v1/records/etag", if_none_match='"other"').status == 200
    assert node.ask("GET", "/v1/records/gone", if_none_match="*").status == 404


LISTINGS = (
    ("/listAllRecentData", "*/*", "application/json"),
    ("/v1/records", "application/json", "application/json"),
    ("/v1/records", "application/x-ndjson", "application/x-ndjson"),
)


@pytest.mark.parametrize(("path", "accept", "kind"), LISTINGS)
def test_a_listing_that_has_not_changed_is_not_sent_again(
    node: NodeProcess, path: str, accept: str, kind: str
) -> None:
    """The ETag of a list changes only when the list changes.

    The original broadcaster's clients use POST, which always returns the whole list.
    """
    node.post("x")
    got = node.ask("GET", path, accept=accept)
    tag = got.headers["etag"]
    assert tag.startswith('W/"')
    for method in ("GET", "HEAD"):
        again = node.ask(method, path, accept=accept, if_none_match=tag)
        assert (again.status, again.body, again.headers["etag"]) == (304, b"", tag)
        assert again.headers["content-type"].startswith(kind)
        assert again.headers["cache-control"] == "no-cache"
    if path == "/listAllRecentData":
        assert node.ask("POST", path, if_none_match=tag).status == 200
    node.post("x")
    changed = node.ask("GET", path, accept=accept, if_none_match=tag)
    assert changed.status == 200
    assert changed.headers["etag"] != tag
    assert len(changed.body) > len(got.body)


def test_json_and_ndjson_lists_have_different_tags(node: NodeProcess) -> None:
    """JSON and NDJSON have different ETags, so a cache does not mix them up."""
    tags = {kind: node.ask("GET", "/v1/records", accept=kind).headers for _, kind, _ in LISTINGS[1:]}
    assert len({headers["etag"] for headers in tags.values()}) == 2
    assert all(headers["vary"] == "Accept" for headers in tags.values())


def test_the_tag_of_a_relative_time_changes(node: NodeProcess) -> None:
    """`since=10m` covers a different period a moment later, so its ETag changes too."""
    tag = node.ask("GET", "/v1/records?since=10m").headers["etag"]
    wait_until(
        lambda: node.ask("GET", "/v1/records?since=10m", if_none_match=tag).status == 200,
        "the tag has changed",
    )


def test_wait_works_even_if_the_tag_matches(node: NodeProcess) -> None:
    """With `wait`, the answer comes after the next record or the timeout, even if the ETag matches."""
    end = node.get("/v1/records?since=now")["next"]
    tag = node.ask("GET", f"/v1/records?since={end}").headers["etag"]
    answer = node.ask("GET", f"/v1/records?since={end}&wait=50ms", if_none_match=tag)
    assert answer.status == 200
    assert answer.json()["records"] == []
    assert "etag" in answer.headers


def test_head_is_get_without_the_body(node: NodeProcess) -> None:
    """HEAD returns the same status and headers as GET, on every route."""
    node.post("x", "head")
    for path in (
        "/v1/records/head",
        "/v1/records/missing",
        "/v1/records",
        "/v1/node",
        "/v1/peers",
        "/healthz",
        "/no",
    ):
        got, head = node.ask("GET", path), node.ask("HEAD", path)
        assert (head.status, head.body) == (got.status, b""), path
        assert head.headers["content-type"] == got.headers["content-type"]
        assert set(head.headers) == set(got.headers)


def test_what_is_not_there_is_404(node: NodeProcess) -> None:
    """The error for a missing record has a code and does not repeat the id."""
    answer = node.ask("GET", "/v1/records/never-posted")
    assert (answer.status, answer.json()["code"]) == (404, "not-found")
    assert "never-posted" not in answer.body.decode()


@pytest.mark.heavy
def test_after_the_end_of_a_record_no_route_returns_it() -> None:
    """When a record has expired, it is 404 and in no list, also for clients that have a copy."""
    with lone_node("--ttl", "4s") as node:
        receipt = node.post("x", "short")
        listed = {p: node.ask("GET", p).headers["etag"] for p in ("/v1/records", "/listAllRecentData")}
        got = node.ask("GET", "/v1/records/short")
        wait_until(lambda: node.ask("GET", "/v1/records/short").status == 404, "the record has expired")
        assert node.get("/v1/node")["wall_ms"] >= receipt["expires_at"]
        assert node.listing() == []
        assert node.get("/v1/records")["records"] == []
        for path, tag in listed.items():
            assert node.ask("GET", path, if_none_match=tag).status == 200  # the list has changed
        assert node.ask("GET", "/v1/records/short", if_none_match=got.headers["etag"]).status == 404
        assert node.ask("PUT", "/v1/records/short", "another").status == 201
