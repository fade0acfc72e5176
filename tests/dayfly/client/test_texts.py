"""What `post` and `set` make of their arguments."""

import pytest

from dayfly.client import Client
from tests.api.nodes import lone_node


@pytest.fixture(scope="module")
def node():
    with lone_node() as started:
        yield started.wait_ready()


def test_the_prefix_comes_before_the_id(node):
    assert Client(node.url).post("x", prefix="alerts/", id="door").id == "alerts/door"


@pytest.mark.parametrize("value", [{"a": 1}, ["a"], 21.5, None])
def test_a_value_that_is_no_text_is_named(node, value):
    client = Client(node.url)
    for call in (client.post, lambda raw: client.post(raw, ttl=5), lambda raw: client.set("a", raw)):
        with pytest.raises(TypeError, match=f"not {type(value).__name__}.*json.dumps"):
            call(value)
