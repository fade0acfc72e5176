"""`GET /v1/records?loose=1`: the search that finds what a row of the dashboard shows."""

from urllib.parse import urlencode

import pytest

from tests.api.apps.dashboard.sample_searches import FINDS, FINDS_NOTHING, post_samples
from tests.api.nodes import lone_node


@pytest.fixture(scope="module", name="node")
def served():
    with lone_node() as node:
        post_samples(node)
        yield node


def ids(node, **query):
    return [record["id"] for record in node.get(f"/v1/records?{urlencode(query)}")["records"]]


def test_it_finds_names_tags_and_words_across_punctuation(node):
    for phrase, id in FINDS.items():
        assert ids(node, search=phrase, loose=1) == [id], phrase
    for phrase in FINDS_NOTHING:
        assert ids(node, search=phrase, loose=1) == [], phrase
    assert ids(node, search="open", prefix="find/door", loose=1) == ["find/x1"]


def test_the_plain_search_finds_none_of_these(node):
    for phrase in ("find/door", "db7", "order 4711"):
        assert ids(node, search=phrase) == [], phrase
    assert ids(node, search="open", prefix="find/door") == ["find/x1"]  # A prefix also selects names.
