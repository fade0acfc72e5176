"""Requests that people often get slightly wrong work, or the refusal names the fix."""

from base64 import b64encode

import pytest

from api.access.credentials import secret_in
from tests.api.nodes import lone_node

WRITE, READ, PASSWORD = (f"{name}-0123456789abcdef" for name in ("write", "read", "word"))


def basic(userinfo):
    return "Basic " + b64encode(userinfo.encode()).decode()


@pytest.fixture(scope="module")
def node():
    tokens = ("--write-token", WRITE, "--read-token", READ)
    with lone_node(*tokens, "--auth-user", PASSWORD, "--auth-password", PASSWORD) as node:
        yield node


def test_a_token_may_be_the_user_of_a_url(node):
    def status(userinfo, method="POST", path="/alerts"):
        return node.ask(method, path, "x" if method == "POST" else None, authorization=basic(userinfo)).status

    assert [status(f"{token}:") for token in (WRITE, READ, "wrong")] == [200, 403, 401]
    assert status(f"{READ}:", "GET", "/v1/records") == 200
    assert status(f"{PASSWORD}:") == 401  # the user's name is no secret
    assert status(f"{WRITE}:wrong") == 401
    assert secret_in(basic("tk_named:").encode()) == b"tk_named"


@pytest.mark.parametrize("body", ["hello", "", "42"])
def test_a_text_without_a_topic_is_told_where_to_go(node, body):
    refused = node.ask("POST", "/", body, authorization=f"Bearer {WRITE}").json()
    assert refused["code"] == 40024
    assert "post a text to /TOPIC" in refused["error"]


def test_broken_json_keeps_its_cause(node):
    refused = node.ask("POST", "/", '\ufeff {"topic":'.encode(), authorization=f"Bearer {WRITE}").json()
    assert "truncated" in refused["error"]
