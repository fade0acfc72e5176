"""What a retraction by id says about names: it refuses one, and tells which value is current afterwards."""

import json

import pytest

from tests.api.access.sites import ADMIN, bearer, ready, site  # noqa: F401 - a fixture


async def set_value(it, name, text):
    return json.loads((await it.ask(ADMIN, f"PUT /v1/series/{name}", text)).body)["id"]


async def over_http(it, token, id):
    return json.loads((await it.ask(token, f"DELETE /v1/records/{id}")).body)


async def over_websocket(it, token, id):
    socket = await it.websocket("/v1/ws", bearer(token))
    return await socket.ask(op="retract", id=id)


ways = pytest.mark.parametrize("retract", [over_http, over_websocket])


@ways
@pytest.mark.parametrize("name", ["news/1", "news/biz/7001", "door"])
async def test_a_name_is_refused_as_an_id(retract, name):
    async with site() as it:
        id = await set_value(it, name, "text")
        refusal = await retract(it, ADMIN, name)
        assert (refusal["status"], refusal["code"]) == (409, "is-a-name")
        assert "DELETE /v1/series/" in refusal["detail"]
        assert (it.node.newest(name).id, it.node.tombstone(name)) == (id, None)
        assert (await retract(it, it.token("other", retract=("other/",)), name))["status"] == 403


@ways
async def test_an_id_that_is_also_a_name_is_retracted_repeatably_until_a_later_value(retract):
    async with site() as it:
        await it.ask(ADMIN, "PUT /v1/records/news/1", "first")
        second = await set_value(it, "news/1", "second")
        for _ in range(2):
            assert (await retract(it, ADMIN, "news/1"))["current"] == {"name": "news/1", "id": second}
        await set_value(it, "news/1", "third")
        assert (await retract(it, ADMIN, "news/1"))["code"] == "is-a-name"


@ways
async def test_the_receipt_names_the_current_value_or_none(retract):
    async with site() as it:
        first, second, third = [await set_value(it, "news/1", text) for text in "abc"]
        for id, current in ((third, second), (third, second), (first, second), (second, None)):
            assert (await retract(it, ADMIN, id))["current"] == {"name": "news/1", "id": current}
        await it.ask(ADMIN, "PUT /v1/records/plain", "text")
        for id in ("plain", "plain", "unknown"):
            receipt = await retract(it, ADMIN, id)
            assert (receipt["result"], "current" in receipt) == ("retracted", False)


@ways
@pytest.mark.parametrize(("read", "is_told"), [((), False), (("news/2",), False), (("news/1",), True)])
async def test_only_a_reader_of_the_name_learns_its_current_value(retract, read, is_told):
    async with site() as it:
        token = it.token("desk", retract=("news/",), read=read)
        await set_value(it, "news/1", "old")
        receipt = await retract(it, token, await set_value(it, "news/1", "new"))
        assert (receipt["result"], "current" in receipt) == ("retracted", is_told)


async def test_a_list_of_current_values_has_no_deletes_or_clears():
    async with site() as it:
        await set_value(it, "n/deleted", "text")
        cleared = await set_value(it, "n/cleared", "text")
        assert await it.status(ADMIN, "DELETE /n/deleted") == 200
        assert await it.status(ADMIN, "PUT /n/cleared/clear") == 200
        assert len(await it.ids(ADMIN)) == 4
        assert await it.ids(ADMIN, "?newest=1") == [cleared]


async def test_the_route_for_files_names_the_current_version_too():
    async with site() as it:
        first, second = [await set_value(it, "a.txt", text) for text in "ab"]
        assert await it.status(ADMIN, "DELETE /v1/files/a.txt?exact=1") == 409
        receipt = json.loads((await it.ask(ADMIN, f"DELETE /v1/files/{second}")).body)
        assert receipt["current"] == {"name": "a.txt", "id": first}
