"""The status of a batch tells of its worst line, and a repeat after a lack of room makes no duplicates."""

import json

import pytest
import trio

from api.publish import SLICE_LINES
from dayfly import Client, NodeRefused
from tests.api.access.endpoints import ADMIN, private_node
from tests.api.apps.files.batches import entry
from tests.api.nodes import lone_node


async def post(it, lines, token=ADMIN, query=""):
    """Return the status of the batch, and those of its receipts."""
    body = "\n".join(map(json.dumps, lines)).encode()
    answer = await it.ask(f"POST /v1/records{query}", token, body, "Content-Type: application/x-ndjson")
    return answer.status, [json.loads(line)["status"] for line in answer.body.splitlines()]


def without_ids(count):
    return [{"raw": f"line {number}".ljust(3000)} for number in range(count)]


def held(it):
    return it.node.store_statistics().records


async def test_a_batch_has_the_highest_status_of_its_refused_lines():
    first, other, junk = {"id": "a/1", "raw": "x"}, {"id": "a/1", "raw": "y"}, {"message": "x"}
    async with private_node() as it:
        assert await post(it, [first, first]) == (200, [201, 200])
        assert await post(it, [junk]) == (400, [400])
        assert await post(it, [junk, other, {"raw": "z"}]) == (409, [400, 409, 201])
        assert (await post(it, [other, *without_ids(SLICE_LINES)]))[0] == 409
        assert await post(it, [first], query="?wait=2&timeout=50ms") == (202, [202])
        assert await post(it, [first, junk], query="?wait=2&timeout=50ms") == (400, [202, 400])
        token = await it.token(post=("b/",))
        assert await post(it, [first, {"raw": "z"}], token) == (403, [403, 201])


async def test_so_has_a_batch_of_files_in_which_not_held_is_no_refusal():
    async def send(*entries, query=""):
        answer = await it.ask(f"POST /v1/file-batches{query}", ADMIN, b"".join(entries))
        return answer.status, [row.get("code", row["status"]) for row in json.loads(answer.body)["files"]]

    async with private_node() as it:
        assert await send(entry("a", b"1"), entry("b", b"2", held=True)) == (200, [201, "not-held"])
        assert await send(entry("a", b"3", exact=True), entry("c", b"4")) == (409, ["id-conflict", 201])
        assert await send(entry("d", b"5"), query="?wait=2&timeout=50ms") == (202, [202])


@pytest.mark.parametrize("is_limited", [False, True])
@pytest.mark.parametrize("limit", [{"records_max": "300"}, {"bytes_max": "1MiB"}], ids=["records", "bytes"])
async def test_without_room_for_all_no_line_without_an_id_is_stored(limit, is_limited):
    named = {"id": "a/1", "raw": "x"}
    async with private_node(**limit) as it:
        token = await it.token(post=("a/",)) if is_limited else ADMIN
        before = held(it)
        for first in (201, 200):
            assert await post(it, [*without_ids(400), named], token) == (507, [507] * 400 + [first])
        assert held(it) == before + 1
        assert await post(it, [*without_ids(250), named], token) == (200, [201] * 250 + [200])


async def test_a_batch_may_fill_the_store_exactly():
    named = {"id": "a/1", "raw": "x"}
    async with private_node(records_max="10") as it:
        await post(it, [named])
        room = 10 - held(it)
        assert await post(it, [named, {"raw": ""}, *without_ids(room)]) == (400, [200, 400] + [201] * room)


async def test_batches_that_compete_for_the_last_room_are_stored_whole_or_not_at_all():
    statuses = []

    async def send():
        status, receipts = await post(it, without_ids(3 * SLICE_LINES))
        statuses.append((status, set(receipts)))

    async with private_node(records_max=str(5 * SLICE_LINES)) as it, trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(send)
    assert sorted(statuses) == [(200, {201}), (507, {507}), (507, {507})]


def test_the_client_reads_the_receipts_whatever_the_status():
    with lone_node() as node, Client(node.url) as client:
        client.post("x", id="taken")
        with pytest.raises(NodeRefused, match=r"texts\[1\]") as refused:
            client.post_many(["a", "b"], ids=["free", "taken"])
        assert (refused.value.code, client.get("free").raw) == ("id-conflict", "a")
