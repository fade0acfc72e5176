"""A repeated `prefix` selects the union, on every route that takes a `prefix`."""

import json

import pytest

from api.access.grant import ALL
from api.feeds import hub
from tests.api.access.endpoints import private_node
from tests.api.access.sites import bearer, ready, site  # noqa: F401 - a fixture
from tests.api.live import handshake, live, post
from tests.api.rawhttp import eventually

LISTS = ("/v1/records", "/v1/files", "/v1/series", "/v1/checks")


async def refusals(it, token, query):
    """Return the status and the detail with which each route answers."""
    answers = [await it.ask(token, f"GET {path}?{query}") for path in (*LISTS, "/v1/stream")]
    client = await it.server.client()
    await client.say(handshake(f"/websocket?{query}", bearer(token)))
    answers.append(await client.answer())
    return {(answer.status, json.loads(answer.body)["detail"]) for answer in answers}


@pytest.mark.parametrize(
    "query", ["prefix=c/&prefix=a/", "prefix=&prefix=a/&prefix=c/", "prefix=a/1&Prefix=c&prefix=a/&prefix=c"]
)
async def test_feeds_and_lists_send_both_prefixes_once_and_no_third(query):
    async with site() as it:
        token = it.token("reader", read=ALL)
        stream = await it.stream(f"?{query}", bearer(token))
        socket = await it.websocket(f"/websocket?{query}", bearer(token))
        for id in ("a/1", "b/1", "c/1", "b/2", "a/2"):
            post(it.node, id, id)
        wanted = ["a/1", "c/1", "a/2"]
        assert [event["id"] for event in await stream.events(3)] == wanted
        assert [await socket.text() for _ in wanted] == wanted
        assert await it.ids(token, f"?{query}") == wanted
        assert await it.ids(token, f"?{query}&before=now&limit=2") == ["a/2", "c/1"]


async def test_a_long_poll_wakes_for_its_second_prefix():
    async with live() as it:
        poll = await it.get("/v1/records?prefix=a/&prefix=c/&since=now&wait=60s")
        await eventually(lambda: it.feeds.statistics.open["poll"], 30)
        post(it.node, "x", "b/1")
        post(it.node, "x", "c/1")
        assert [record["id"] for record in json.loads((await poll.answer()).body)["records"]] == ["c/1"]


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("put", "path", "key"),
    [
        ("/v1/files/{}", "files", "id"),
        ("/v1/series/{}", "series", "name"),
        ("/v1/checks/{}?in=1h", "checks", "name"),
    ],
)
async def test_files_values_and_checks_are_listed_under_both_prefixes(put, path, key):
    async with private_node() as it:
        token = await it.token(read=ALL, post=ALL)
        for name in ("a/x", "b/x", "c/x"):
            await it.json(f"PUT {put.format(name)}", token, b"1")
        page = await it.json(f"GET /v1/{path}?prefix=c/&prefix=a/&limit=2", token)
        assert ([row[key] for row in page[path]], page["more"]) == (["a/x", "c/x"], False)


async def test_one_forbidden_prefix_refuses_the_request():
    async with site() as it:
        token = it.token("reader", read=("a/", "c/"))
        detail = "the token 'reader' may not read 'b/'; it may read only under a/, c/"
        assert await refusals(it, token, "prefix=&prefix=a/&prefix=b/") == {(403, detail)}


async def test_a_request_takes_32_prefixes_besides_the_empty_one():
    async with site() as it:
        token = it.token("reader", read=ALL)
        post(it.node, "x", "31/1")
        query = "prefix=" + "".join(f"&prefix={n}/" for n in range(32))
        assert await it.ids(token, f"?{query}") == ["31/1"]
        detail = "33 prefixes are too many; send at most 32, or a shorter prefix that covers several"
        assert await refusals(it, token, f"{query}&prefix=32/") == {(400, detail)}


async def test_each_prefix_counts_towards_those_of_all_feeds(monkeypatch):
    monkeypatch.setattr(hub, "PREFIXES_MAX", 4)  # three for one address
    async with site() as it:
        token = it.token("reader", read=ALL)
        query = "prefix=a/&prefix=b/"
        await it.stream(f"?{query}", bearer(token))
        for target in (f"/v1/stream?{query}", f"/v1/records?{query}&wait=60s"):
            assert await it.status(token, f"GET {target}") == 503
        client = await it.server.client()
        await client.say(handshake(f"/websocket?{query}", bearer(token)))
        assert (await client.answer()).status == 503
        await it.stream("?prefix=a/", bearer(token))
