"""An account may only upload and watch videos."""

import pytest

from tests.api.access.accounts import ADMIN, FORM, account, closed, form, status


@pytest.mark.parametrize("query", ["", "?in=1h"], ids=["value", "waiting message"])
async def test_an_account_cannot_take_the_name_of_a_value(query):
    async with closed() as node:
        assert await status(node, "PUT", f"/v1/series/temperature{query}", ADMIN, body=b"21") in (201, 202)
        session = await account(node)
        assert await status(node, "POST", "/upload/temperature", session, FORM, body=form("f")) == 409
        assert await status(node, "POST", "/upload/film", session, FORM, body=form("f")) == 201
