"""Post records with attributes, such as a title, or with a shorter life, over every route."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.api.nodes import lone_node
from tests.processes import Answer, NodeProcess, wait_until

TITLE = "Tür \N{DOOR}"


@pytest.fixture(scope="module")
def node() -> Iterator[NodeProcess]:
    """Start one node for all tests in this file. Each test uses its own ids."""
    with lone_node() as node:
        yield node.wait_ready()  # until then, a miss can be 503 instead of 404


def post_json(node: NodeProcess, **fields: Any) -> Answer:
    return node.ask("POST", "/v1/records", json.dumps(fields), content_type="application/json")


def life_s(shown: dict[str, Any]) -> float:
    return float(shown["expires_at"] - shown["time_stamp"]) / 1000


def test_attributes_come_back_wherever_a_record_is_shown(node: NodeProcess) -> None:
    """The title and the other attributes are part of the record, in each list and stream.

    Only the two routes of the original broadcaster leave them out.
    """
    attributes = {"title": TITLE, "priority": "high", "tags": "a,b", "click": "https://example.org/?a=b: c"}
    answer = post_json(node, id="shown", raw="open", attributes=attributes, ttl="10m")
    assert (answer.status, life_s(answer.json())) == (201, 600)
    record = node.get("/v1/records/shown")
    assert record["attributes"] == attributes | {"ttl": "600"}
    assert life_s(record) == 600
    listed = node.get("/v1/records?prefix=shown")["records"][0]
    assert {name: listed[name] for name in record} == record
    line = node.ask("GET", "/v1/records?prefix=shown", accept="application/x-ndjson").json()
    assert line == listed
    (original,) = [r for r in node.listing() if r["id"] == "shown"]
    assert original.keys() == {"id", "raw", "signature"}


def test_headers_and_the_query_set_them_for_a_plain_text(node: NodeProcess) -> None:
    """`curl -H 'Dayfly-Title: …'` works for a text of any type, with POST and PUT. Values are UTF-8."""
    headers = {"dayfly_title": TITLE.encode().decode("latin-1"), "dayfly_tags": "a,b"}
    for method, path in (("POST", "/v1/records?ttl=1h"), ("PUT", "/v1/records/put?ttl=3600")):
        receipt = node.ask(method, path, "text", **headers).json()
        shown = node.get(f"/v1/records/{receipt['id']}")
        assert shown["attributes"] == {"title": TITLE, "tags": "a,b", "ttl": "3600"}
    large = node.ask("POST", "/v1/records", "x" * 100_000, dayfly_title="large").json()  # not the fast path
    assert node.get(f"/v1/records/{large['id']}")["attributes"] == {"title": "large"}
    assert node.ask("POST", "/v1/records", "text", dayfly_title="\x81").json()["code"] == "bad-attribute"


def test_with_json_they_must_be_in_the_json(node: NodeProcess) -> None:
    """The node refuses what it would otherwise ignore, and says what to do."""
    for path, headers in (("/v1/records?ttl=10m", {}), ("/v1/records", {"dayfly_title": "x"})):
        for kind in ("application/json", "application/x-ndjson"):
            answer = node.ask("POST", path, '{"id":"never","raw":"x"}', content_type=kind, **headers)
            assert (answer.status, answer.json()["code"]) == (400, "bad-request")
            assert "in the JSON" in answer.json()["detail"]
    assert node.ask("GET", "/v1/records/never").status == 404


def test_each_line_of_a_batch_has_its_own(node: NodeProcess) -> None:
    """A line with a wrong attribute does not affect the others."""
    cases: list[tuple[dict[str, Any], int, str]] = [
        ({"attributes": {"title": "one"}}, 201, ""),
        ({"attributes": {"colour": "red"}}, 400, "bad-attribute"),
        ({"attributes": {"title": "a\nb"}}, 400, "bad-attribute"),
        ({"attributes": {"title": "x" * 3000}}, 400, "bad-attribute"),
        ({"attributes": {"title": 7}}, 400, "bad-json"),
        ({"ttl": 60}, 201, ""),
        ({"ttl": "9s"}, 400, "bad-ttl"),
        ({"ttl": "25h"}, 400, "bad-ttl"),
        ({"ttl": "soon"}, 400, "bad-ttl"),
        ({}, 201, ""),
    ]
    lines = [json.dumps({"raw": "x", "id": f"line/{i}"} | fields) for i, (fields, _, _) in enumerate(cases)]
    answer = node.ask("POST", "/v1/records", "\n".join(lines), content_type="application/x-ndjson")
    results = [json.loads(line) for line in answer.body.splitlines()]
    assert [(r["status"], r.get("code", "")) for r in results] == [(s, c) for _, s, c in cases]
    assert node.get("/v1/records/line%2F0")["attributes"] == {"title": "one"}
    assert life_s(node.get("/v1/records/line%2F5")) == 60


def test_the_same_text_with_another_title_is_another_record(node: NodeProcess) -> None:
    """A repeated post succeeds only if the attributes are the same, or if it has none."""
    assert post_json(node, id="same", raw="x", attributes={"title": "a"}).status == 201
    assert post_json(node, id="same", raw="x", attributes={"title": "a"}).status == 200
    assert post_json(node, id="same", raw="x").status == 200
    other = post_json(node, id="same", raw="x", attributes={"title": "b"})
    assert other.status == 409
    assert "title" in other.json()["detail"]


@pytest.mark.heavy
def test_a_record_with_a_shorter_life_is_gone_before_the_others(node: NodeProcess) -> None:
    """After its own life, no route returns the record. Its id can then be used again."""
    short, long = post_json(node, id="short", raw="x", ttl=10).json(), node.post("x", "long")
    wait_until(lambda: node.ask("GET", "/v1/records/short").status == 404, "the short life is over")
    assert node.get("/v1/node")["wall_ms"] >= short["expires_at"]
    assert "short" not in [r["id"] for r in node.listing()]
    assert node.get("/v1/records/long")["digest"] == long["digest"]
    assert node.ask("PUT", "/v1/records/short", "another text").status == 201


def test_the_limits_are_told(node: NodeProcess) -> None:
    """`/v1/node` lists the limits for attributes."""
    limits = node.get("/v1/node")["limits"]
    assert (limits["label_bytes_max"], limits["attributes_max"], limits["own_ttl_s_min"]) == (2048, 16, 10)
