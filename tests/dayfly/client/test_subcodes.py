"""Clients tell errors apart by `subcode`, and by wording only for nodes that send none."""

import json

import pytest

from dayfly.client import Client, NodeRefused
from dayfly.client.series import is_from_old_node
from tests.dayfly.commands import answering


def refusal(**problem):
    body = json.dumps(problem).encode()
    answer = b"HTTP/1.1 400 Bad\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body)
    with answering(answer) as url, pytest.raises(NodeRefused) as caught:
        Client(url).show("/v1/node")
    return caught.value


def test_a_reworded_error_means_the_same():
    assert is_from_old_node(refusal(code="not-found", detail="reworded", subcode="no-route"))
    assert not is_from_old_node(refusal(code="not-found", detail="reworded"))
    assert refusal(code="not-durable", detail="reworded", subcode="unchanged").is_local_trouble
    assert refusal(code="not-durable", detail="reworded").is_uncertain


@pytest.mark.parametrize(
    ("code", "detail", "subcode"),
    [
        ("not-found", "no such route; /docs lists all routes", "no-route"),
        ("too-large", "this node takes at most 1 bytes (--files-max, and 1 TiB for a file)", "files-max"),
        ("not-durable", "the disk is full; nothing was stored", "unchanged"),
        ("no-room", "the file exceeds --files-max", ""),
        ("not-found", None, ""),
    ],
)
def test_the_wording_of_an_older_node_stands_for_its_subcode(code, detail, subcode):
    assert refusal(code=code, detail=detail).subcode == subcode
