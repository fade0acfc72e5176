"""The format of the spare file. `data/test_registry_on_nodes.py` fills a disk."""

import pytest

from cluster.protocol.table_messages import RegistryEntry
from node.plans.plan import Draft
from node.spare_file import SPARE_BYTES, Unsaved, decode, encode
from tests.releases.write_data import DATA, REGISTRY


def test_the_first_format_opens_before_what_is_left_over():
    unsaved = decode((DATA / "spare-v1.txt").read_bytes() + b"0]]}\n   ")
    assert unsaved.keys == ["one"]
    assert unsaved.entries == REGISTRY[1:2]
    assert [receipt.time_stamp for receipt in unsaved.receipts] == [9]


def test_a_torn_write_is_refused():
    line = (DATA / "spare-v1.txt").read_bytes()
    with pytest.raises(ValueError, match="checksum"):
        decode(line.replace(b",9]]", b",8]]"))


def test_the_newest_items_stay_when_the_room_ends():
    entries = [RegistryEntry(f"told/a/{n}", n, b"{}") for n in range(5_000)]
    receipts = [Draft(f"receipt/{n}", "x" * 200, "", n) for n in range(5_000)]
    line = encode(Unsaved(1, ["one"], entries, receipts))
    assert SPARE_BYTES / 2 < len(line) <= SPARE_BYTES
    assert decode(line).entries[-1] == entries[-1]
    assert decode(line).receipts[-1] == receipts[-1]
