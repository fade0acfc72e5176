"""`?wait=` lets a client wait until other nodes hold its record. These tests use a single node.

Tests with several nodes are in tests/system/test_receipts.py.
"""

import json
from collections.abc import Iterator

import pytest

from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly, on_terminal
from tests.processes import NodeProcess

NDJSON = "application/x-ndjson"


@pytest.fixture(scope="module")
def node() -> Iterator[NodeProcess]:
    """Start one node for all tests in this file. Each test uses its own ids."""
    with lone_node() as node:
        yield node.wait_ready()  # until then, a miss can be 503 instead of 404


def test_a_single_node_answers_at_once(node: NodeProcess) -> None:
    """A single node is the whole cluster, so `wait=all` and `wait=1` succeed at once.

    This also holds for a record that is already stored.
    """
    answers = [
        node.ask("POST", "/v1/records?wait=all", "hi"),
        node.ask(
            "POST", "/v1/records?wait=1&timeout=500ms", '{"raw": "hi"}', content_type="application/json"
        ),
        node.ask("PUT", "/v1/records/one?wait=all&timeout=60s", "hi"),
        node.ask("PUT", "/v1/records/one?wait=all&timeout=0", "hi"),
    ]
    assert [a.status for a in answers] == [201, 201, 201, 200]
    for answer in answers:
        reach = answer.json()["reach"]
        assert {k: reach[k] for k in ("ok", "of")} == {"ok": 1, "of": 1}
        assert 0 <= reach["ms"] < 1000
        assert set(reach) == {"ok", "of", "ms"}


def test_waiting_for_too_many_nodes_ends_at_once(node: NodeProcess) -> None:
    """If a client waits for more nodes than there are, it gets status 202 at once. The record is stored."""
    answer = node.ask("POST", "/v1/records?wait=2&timeout=60s", "hi")
    assert (answer.status, answer.json()["status"], answer.json()["result"]) == (202, 202, "stored")
    assert answer.json()["reach"]["ms"] < 5000
    assert node.ask("GET", answer.headers["location"]).status == 200


def test_without_wait_nothing_is_said_of_reach(node: NodeProcess) -> None:
    """Only the answer to a post with `wait` says how many nodes hold the record."""
    assert "reach" not in node.ask("POST", "/v1/records", "hi").json()
    assert "reach" not in node.ask("POST", "/v1/records?timeout=1s", "hi").json()


def test_of_a_batch_each_record_that_is_held_has_its_reach(node: NodeProcess) -> None:
    """With `wait`, each stored line of a batch says how many nodes hold the record."""
    lines = ['{"raw": "a", "id": "b1"}', "no json", '{"raw": "a", "id": "b1"}', '{"raw": "b", "id": "b2"}']
    answer = node.ask("POST", "/v1/records?wait=all", "\n".join(lines), content_type=NDJSON)
    results = [json.loads(line) for line in answer.body.splitlines()]
    assert [r["status"] for r in results] == [201, 400, 200, 201]
    assert [r.get("reach", {}).get("ok") for r in results] == [1, None, 1, 1]


@pytest.mark.heavy
def test_a_whole_batch_can_wait(node: NodeProcess) -> None:
    """`wait` works for a batch of ten thousand records."""
    body = "\n".join(f'{{"raw": "x", "id": "many{n}"}}' for n in range(10_000))
    answer = node.ask("POST", "/v1/records?wait=all", body, content_type=NDJSON)
    assert answer.body.count(b'"reach":{"ok":1,"of":1') == 10_000


@pytest.mark.parametrize(
    "query",
    ["wait=", "wait=0", "wait=-1", "wait=some", "wait=1.5", "wait=all&timeout=61s", "wait=all&timeout=",
     "wait=all&timeout=soon", "wait=1234567890", "wait=%D9%A1"],
)  # fmt: skip
@pytest.mark.parametrize(("method", "path"), [("POST", "/v1/records"), ("PUT", "/v1/records/never")])
def test_a_wait_that_makes_no_sense_is_refused_before_anything_is_stored(
    node: NodeProcess, method: str, path: str, query: str
) -> None:
    """A wrong `wait` or `timeout` is an error that names the parameter. Nothing is stored."""
    answer = node.ask(method, f"{path}?{query}", "raw")
    assert (answer.status, answer.json()["code"]) == (400, "bad-request")
    assert "wait=" in answer.json()["detail"] or "timeout=" in answer.json()["detail"]
    assert node.ask("GET", "/v1/records/never").status == 404


def test_what_is_refused_is_not_waited_for(node: NodeProcess) -> None:
    """A refused post is answered at once, even with `wait`."""
    node.ask("PUT", "/v1/records/taken", "mine")
    answer = node.ask("PUT", "/v1/records/taken?wait=all&timeout=60s", "yours")
    assert (answer.status, answer.json()["code"]) == (409, "id-conflict")


@pytest.mark.heavy
def test_the_command_tells_the_reach_and_ends_with_4_when_it_fell_short(node: NodeProcess) -> None:
    """`dayfly post --wait` exits with code 4 if too few nodes hold the record."""
    full = dayfly("post", "hi", "--wait", "all", "--node", node.url)
    assert (full.code, full.lines[0]["reach"]["ok"]) == (0, 1)
    assert "on 1 of 1 nodes after " in on_terminal("post", "hi", "--wait", "1", "--node", node.url)
    short = dayfly("post", "hi", "--wait", "2", "--timeout", "1s", "--node", node.url)
    assert (short.code, short.lines[0]["status"]) == (4, 202)
    assert "asked for 2 nodes, but the cluster has only 1" in short.err
    assert dayfly("post", "hi", "--timeout", "1s", "--node", node.url).code == 2
    refused = dayfly("post", "hi", "--wait", "none", "--node", node.url)
    assert refused.code == 1
    assert "wait='none'" in refused.err


def test_the_limits_of_waiting_are_told(node: NodeProcess) -> None:
    """`/v1/node` shows how long and for how many records clients may wait."""
    limits = node.get("/v1/node")["limits"]
    assert (limits["waiting_records_max"], limits["wait_timeout_s_max"]) == (32_768, 60.0)
