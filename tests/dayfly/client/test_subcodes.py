"""Clients tell errors apart by `subcode`, not by their wording."""

import json

import pytest

from dayfly.client import Client, NodeRefused
from tests.dayfly.commands import answering


def refusal(**problem):
    body = json.dumps(problem).encode()
    answer = b"HTTP/1.1 400 Bad\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body)
    with answering(answer) as url, pytest.raises(NodeRefused) as caught:
        Client(url).show("/v1/node")
    return caught.value


def test_a_reworded_error_means_the_same():
    assert refusal(code="not-durable", detail="reworded", subcode="unchanged").is_local_trouble
    assert refusal(code="not-durable", detail="reworded").is_uncertain
