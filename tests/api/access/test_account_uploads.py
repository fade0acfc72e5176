"""An account may only upload and watch videos."""

import pytest

from tests.api.access.accounts import ADMIN, FORM, account, closed, form, quick, status  # noqa: F401
from tests.api.apps.ntfy.client import ask
from tests.api.rawhttp import eventually


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("query", ["", "?in=1h"], ids=["value", "waiting message"])
async def test_an_account_cannot_take_the_name_of_a_value(query):
    async with closed() as node:
        assert await status(node, "PUT", f"/v1/series/temperature{query}", ADMIN, body=b"21") in (201, 202)
        session = await account(node)
        assert await status(node, "POST", "/upload/temperature", session, FORM, body=form("f")) == 409
        assert await status(node, "POST", "/upload/film", session, FORM, body=form("f")) == 201


async def test_the_video_site_makes_versions_but_not_for_accounts():
    other = form("f").replace(b"bytes", b"other")
    async with closed() as node:
        node.node.http_urls = ["http://127.0.0.1"]  # only a ready node makes versions
        await eventually(lambda: node.node.ready, 10)
        session = await account(node)
        assert await status(node, "POST", "/upload/film?version=1", session, FORM, body=form("f")) == 201
        refused = await ask(node, "POST", "/upload/film?version=1", session, FORM, body=other)
        assert (refused.status, b"version" in refused.body) == (409, False)
        advised = await ask(node, "POST", "/upload/film", ADMIN, FORM, body=other)
        assert (advised.status, b"?version=1" in advised.body) == (409, True)
        assert await status(node, "POST", "/upload/film?version=1", ADMIN, FORM, body=other) == 201
        assert (await ask(node, "GET", "/videos/film", session)).body == b"other"
