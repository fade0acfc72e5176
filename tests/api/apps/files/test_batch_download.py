"""Many small files in one download."""

from cluster.tokens.entry import Entry, key_of
from tests.api.access.accounts import TOKEN, quick  # noqa: F401
from tests.api.apps.files.batches import LIMITED, entry, running  # noqa: F401
from tests.files import MIB


async def test_a_batch_leaves_out_what_is_absent_too_large_or_not_the_clients(running):  # noqa: F811
    async with running() as client:
        await client.batch(
            entry("a/x", b"1\n"), entry("a/0", b""), entry("a/big", b"3" * MIB), entry("b", b"2")
        )
        line = "GET /v1/file-batches?ids=a/x%0Aa/none%0Aa/big%0Aa/0%0Ab"
        assert (await client.ask(line)).body == b"2\n1\n-\n-\n0\n1\n2"
        client.node.tokens.set_local([Entry(key_of(TOKEN), "reader", ("a/",), ())])
        assert (await client.ask(line, token=LIMITED)).body == b"2\n1\n-\n-\n0\n-\n"
