"""`Client.list` ends beside posts, and lacks no record that the node had at the call."""

from itertools import islice

import pytest

from cluster.protocol.messages import WireRecord
from dayfly import AsyncClient, Client
from tests.api.live import live, make_node, post


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr("node.client.listing.LISTING_LIMIT", 3)


@pytest.mark.parametrize("count", [3, 4, 10])
@pytest.mark.parametrize("posts", [1, 2])
def test_a_list_ends_although_its_loop_posts(shared_node, count, posts):
    prefix = f"{count} and {posts}/"
    with Client(shared_node().url) as client:
        had = [receipt.id for receipt in client.post_many(["x"] * count, prefix=prefix)]
        ids = []
        for record in islice(client.list(prefix=prefix), 100):
            ids.append(record.id)
            client.post_many(["copy"] * posts, prefix=prefix)
    assert ids[:count] == had
    assert len(set(ids)) == len(ids) < 100


@pytest.mark.parametrize(("id", "texts"), [("1", ["loser", "winner"]), ("8", ["winner"])])
async def test_a_conflict_during_a_list_leaves_its_winner_in_it(id, texts):
    """The winner arrives behind so many later posts that no page reaches it."""
    other = make_node()
    winner = post(other, "winner", id)
    other.close()
    earlier = WireRecord(id, winner.raw, winner.signature, winner.time_stamp - 1000)
    async with live() as it, AsyncClient(f"127.0.0.1:{it.server.port}") as client:
        for number in range(10):
            post(it.node, "loser", str(number))
        found = []
        async for record in client.list():
            if not found:
                for _ in range(20):
                    post(it.node, "later")
                assert it.node.admission.admit([earlier], "", winner.time_stamp).stored
            found.append(record)
    assert [record.raw for record in found if record.id == id] == texts
    assert {record.id for record in found} >= {str(number) for number in range(10)}
