"""When a peer has made up for the entries that a damaged file has cost."""

import pytest

from cluster.protocol.table_messages import BUCKETS, HASH_BYTES, RegistryEntry
from cluster.registry.loss import Loss, Repair, mark_of
from cluster.registry.table import RegistryTable


def hashes(*filled):
    return b"".join(bytes([bucket in filled]) * HASH_BYTES for bucket in range(BUCKETS))


@pytest.mark.parametrize(
    ("filled", "is_new"),
    [((), True), ((0,), True), ((5,), True), ((63,), True), ((0, 1), False), ((5, 63), False)],
)
def test_a_new_peer_cannot_make_up_for_unknown_entries(filled, is_new):
    repair = Repair(Loss(has_unknown=True), RegistryTable())
    repair.note_comparison(b"peer", hashes(*filled))
    assert repair.is_complete() is not is_new
    repair.note_comparison(b"peer", hashes(1, 2, 3))  # It may have got these from this node.
    assert repair.is_complete() is not is_new


@pytest.mark.parametrize(("version", "is_complete"), [(None, False), (4, False), (5, True), (6, True)])
def test_a_marked_entry_must_be_back_at_its_version(version, is_complete):
    loss = Loss(frozenset({mark_of(RegistryEntry("check/a", 5, b"{}"))}))
    repair = Repair(loss, RegistryTable([RegistryEntry("check/a", version, b"{}")] if version else []))
    assert not repair.is_complete()
    repair.note_comparison(b"peer", hashes())
    assert repair.is_complete() is is_complete
