import pytest

from dayfly import Client
from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly


@pytest.fixture(scope="module")
def node():
    """One node for all tests of a file, so each test uses names of its own."""
    with lone_node() as node:
        yield node


@pytest.fixture
def client(node):
    return Client(node.url)


@pytest.fixture
def run(node):
    return lambda *arguments, **more: dayfly(*arguments, DAYFLY_NODE=node.url, **more)
