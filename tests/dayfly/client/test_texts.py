"""What `post` and `set` make of their arguments."""

import msgspec
import pytest

from dayfly.client import Client
from tests.api.nodes import lone_node

PACKED = msgspec.msgpack.encode({"user": "alice", "action": "logout"})


@pytest.fixture(scope="module")
def node():
    with lone_node() as started:
        yield started.wait_ready()


def test_a_guessed_encoding_is_named_once(node):
    client = Client(node.url)
    receipts = [client.post(PACKED), client.post(PACKED, ttl="1m"), client.set("packed", PACKED)]
    warnings = [receipt.warning for receipt in receipts]
    warnings.append(client.schedule(PACKED, delay="1h").warning)
    for method, path in (("POST", "/v1/records"), ("PUT", "/v1/records/a"), ("PUT", "/v1/series/b")):
        warnings.append(node.ask(method, path, PACKED).headers["warning"])
    assert [warning.count("Windows-1252") for warning in warnings] == [1] * 7


def test_a_known_encoding_gets_no_warning(node):
    assert not any(Client(node.url).post("Küche".encode(name)).warning for name in ("utf-8", "utf-16"))
    declared = node.ask("POST", "/v1/records", b"K\xfcche", content_type="text/plain; charset=latin-1")
    assert "warning" not in declared.json()


def test_the_prefix_comes_before_the_id(node):
    assert Client(node.url).post("x", prefix="alerts/", id="door").id == "alerts/door"


@pytest.mark.parametrize("value", [{"a": 1}, ["a"], 21.5, None])
def test_a_value_that_is_no_text_is_named(node, value):
    client = Client(node.url)
    for call in (client.post, lambda raw: client.post(raw, ttl=5), lambda raw: client.set("a", raw)):
        with pytest.raises(TypeError, match=f"not {type(value).__name__}.*json.dumps"):
            call(value)
