"""The format of the spare file. `data/test_registry_on_nodes.py` fills a disk."""

from types import SimpleNamespace

import pytest

from cluster.protocol.table_messages import RegistryEntry
from node.apps.alerts.plans.plan import Draft
from node.apps.alerts.spare_file import SPARE_BYTES, SpareFile, Unsaved, decode, encode
from storage.data_dir import SPARE_NAME
from tests.releases.write_data import DATA, REGISTRY


def test_the_first_format_opens_before_what_is_left_over():
    unsaved = decode((DATA / "spare-v1.txt").read_bytes() + b"0]]}\n   ")
    assert unsaved.keys == ["one"]
    assert unsaved.entries == REGISTRY[1:2]
    assert [receipt.time_stamp for receipt in unsaved.receipts] == [9]


@pytest.mark.parametrize(("accepted", "count"), [(["one", "two"], 1), (["two"], 0)])
def test_only_a_file_of_an_accepted_cluster_key_is_restored(tmp_path, accepted, count):
    (tmp_path / SPARE_NAME).write_bytes((DATA / "spare-v1.txt").read_bytes())
    entries, receipts = [], []
    registry = SimpleNamespace(listen=lambda listener, part: None, write=entries.extend)
    cluster = SimpleNamespace(registry=registry, security=SimpleNamespace(accepted=accepted))
    admission = SimpleNamespace(store_own=lambda *draft, **options: receipts.append(draft))
    SpareFile(tmp_path, cluster, None, None).restore(admission, 10)
    assert (len(entries), len(receipts)) == (count, count), "another key"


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
