"""`Client.list` ends beside posts, and lacks no record that the node had at the call."""

from itertools import islice

import pytest

from dayfly import AsyncClient, Client
from tests.processes import cluster, free_port, wait_until


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr("dayfly.client.listing.LISTING_LIMIT", 3)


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


async def test_a_conflict_during_a_list_leaves_its_winner_in_it():
    """The winners arrive behind so many later posts that no page reaches them."""
    with cluster() as c:
        peers = [f"127.0.0.1:{free_port()}" for _ in range(2)]
        first, second = (c.add("--peer", peer, multicast=False) for peer in peers)
        for id in ("a/1", "a/8"):
            first.wait_ready().post("winner", id)
        second.wait_ready().post_batch(["loser"] * 10, "a/")
        async with AsyncClient(second.url) as client:
            records = client.list()
            found = [await anext(records)]
            second.post_batch(["later"] * 20, "b/")
            c.add("--join", peers[0], "--join", peers[1], multicast=False)
            wait_until(lambda: [r["raw"] for r in second.listing()].count("winner") == 2, "the winners")
            found += [record async for record in records]
    assert [record.raw for record in found if record.id == "a/1"] == ["loser", "winner"]
    assert [record.raw for record in found if record.id == "a/8"] == ["winner"]
    assert {record.id for record in found} >= {f"a/{number}" for number in range(10)}
