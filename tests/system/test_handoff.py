"""A text that is too large to be pushed is on a peer before its success answer, whichever way it came in."""

import json
import signal
import threading
from contextlib import contextmanager

import pytest
import redis
from websockets.sync.client import connect

from tests.processes import cluster, free_port, wait_until
from validator import default_chain

LARGE = "x" * 70_000
GAVE_UP = "no peer fetched a large text"


@contextmanager
def frozen(node):
    node.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.signal(signal.SIGCONT)


@pytest.fixture(scope="module")
def pair():
    with cluster() as c:
        # On a busy machine, the frozen peer can take longer than the real limit to fetch the text.
        c.constants["node.replication.waiting.HANDOFF_S"] = 30.0
        redis_port = free_port()
        origin, peer = c.add("--redis", f"127.0.0.1:{redis_port}"), c.add()
        origin.redis_port = redis_port
        c.wait_linked()
        yield origin, peer


def single(node):
    assert node.ask("POST", "/v1/records", LARGE).status == 201


def put_with_wait_1(node):
    assert node.ask("PUT", "/v1/records/one?wait=1", LARGE).status == 201


def batch(node):
    node.post_batch([LARGE], "batch")


def legacy(node):
    signature = default_chain(1_000, None).sign("legacy", LARGE, "")
    body = json.dumps({"id": "legacy", "raw": LARGE, "signature": signature})
    assert node.ask("POST", "/postNewData", body).status == 200


def ntfy(node):
    assert node.ask("POST", "/alerts", LARGE).status == 200


def json_socket(node):
    with connect(f"ws://127.0.0.1:{node.port}/v1/ws", proxy=None) as socket:
        socket.send(json.dumps({"op": "post", "raw": LARGE}))
        assert json.loads(socket.recv())["status"] == 201


def legacy_socket(node):
    url = f"ws://127.0.0.1:{node.port}/websocket"
    with connect(url, additional_headers={"authorization": "Bearer any"}, proxy=None) as socket:
        socket.send(LARGE)
    assert socket.close_code == 1000


def publish(node):
    with redis.Redis("127.0.0.1", node.redis_port) as client:
        assert client.publish("alerts", LARGE) == 0


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    "post", [single, put_with_wait_1, batch, legacy, ntfy, json_socket, legacy_socket, publish]
)
def test_a_large_text_outlives_the_node_that_acknowledged_it(pair, post):
    origin, peer = pair
    before = peer.records
    # The peer is late, so that it cannot win the race against an answer that does not wait.
    thaw = threading.Timer(0.2, peer.signal, [signal.SIGCONT])
    peer.signal(signal.SIGSTOP)
    thaw.start()
    post(origin)
    with frozen(origin):
        thaw.join()
        assert peer.records == before + 1


@pytest.mark.heavy
def test_frozen_peers_delay_only_large_texts_and_only_if_no_peer_is_healthy():
    with cluster() as c:
        origin, first, second = c.start(3)
        with frozen(first):
            id = origin.post(LARGE)["id"]
            assert second.ask("GET", f"/v1/records/{id}").status == 200
            with frozen(second):
                origin.post("short")
                assert origin.ask("POST", "/v1/records?wait=all&timeout=10ms", LARGE).status == 202
                assert GAVE_UP not in origin.log.read_text()
                origin.post(LARGE)
                wait_until(lambda: GAVE_UP in origin.log.read_text(), "the failed handoff is logged", 10)
