"""A right that has ended opens nothing, neither for a new request nor for a feed that is running."""

from dataclasses import replace

import pytest
import trio.testing

from cluster.keys.cluster_key import ClusterKey
from cluster.tokens.entry import Entry, key_of
from tests.api.access.accounts import TOKEN, closed, digest, quick, status  # noqa: F401 - a fixture
from tests.api.access.endpoints import bearer, headers_of
from tests.api.live import post

READER = Entry(key_of(TOKEN), "reader", read=("a/", "b/"))
PUBLIC = Entry(key_of("public"), "public", read=("p/",), post=("p/",), anonymous=True)


def entries(*left):
    return lambda node: node.node.tokens.set_local(left)


def flags(**changed):
    return lambda node: setattr(node.access, "credentials", replace(node.access.credentials, **changed))


def new_cluster_key(node):
    node.node.cluster.use_keys([ClusterKey(b"n" * 32)])


@pytest.mark.parametrize(
    ("client", "end"),
    [
        pytest.param(TOKEN, entries(replace(READER, revoked=True), PUBLIC), id="revoked"),
        pytest.param(TOKEN, entries(replace(READER, expires_ms=1), PUBLIC), id="expired"),
        pytest.param(TOKEN, entries(replace(READER, read=("b/",)), PUBLIC), id="narrowed"),
        pytest.param(TOKEN, entries(PUBLIC), id="removed"),
        pytest.param(TOKEN, entries(READER), id="public rights of a token"),
        pytest.param("peep", entries(READER), id="public rights of --read-token"),
        pytest.param("peep", flags(read_token=digest("new")), id="--read-token"),
        pytest.param(f"{TOKEN}-cookie", entries(PUBLIC), id="token of a page"),
        pytest.param("sesame-cookie", flags(write_token=digest("new")), id="--write-token of a page"),
        pytest.param("pw-cookie", flags(user="bob"), id="user of a page"),
        pytest.param("sesame-cookie", new_cluster_key, id="cluster key of a page"),
    ],
)
async def test_a_feed_ends_with_any_of_its_rights(client, end):
    async def post_after_a_check(id):
        node.access.grant_watcher.check()
        await trio.testing.wait_all_tasks_blocked()
        post(node.node, id, id)

    async with closed() as node:
        node.node.tokens.set_local([READER, PUBLIC])
        feed = await node.websocket("/websocket", *headers_of(node, client))
        await post_after_a_check("a/before")
        assert await feed.text() == "a/before"
        end(node)
        await post_after_a_check("a/after")
        assert (await feed.closed())[0] == 1008


@pytest.mark.parametrize("token", ["", TOKEN], ids=["anonymous", "token"])
@pytest.mark.parametrize("end", [{"revoked": True}, {"expires_ms": 1}], ids=["revoked", "expired"])
async def test_an_anonymous_entry_ends_while_another_one_stays(token, end):
    async def readable():
        paths = (f"/v1/records?prefix={prefix}" for prefix in ("p/", "q/"))
        return [await status(node, "GET", path, *bearer(token)) == 200 for path in paths]

    other = Entry(key_of("other"), "other", read=("q/",), anonymous=True)
    async with closed() as node:
        node.node.tokens.set_local([READER, PUBLIC, other])
        assert await readable() == [True, True]
        node.node.tokens.set_local([READER, replace(PUBLIC, **end), other])
        assert await readable() == [False, True]


async def test_a_starting_node_honours_no_entry_that_a_peer_may_have_revoked(monkeypatch):
    login = b'{"user": "bob", "secret": "hunter2"}'
    async with closed() as node:
        node.node.tokens.set_local([PUBLIC])
        assert await status(node, "GET", "/v1/records") == 200
        monkeypatch.setattr(type(node.node.tokens), "is_usable", False)
        assert await status(node, "GET", "/v1/records") == 503
        assert await status(node, "POST", "/v1/session", body=login) == 503
