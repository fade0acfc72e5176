"""The registry's merge, its limits, and values that this release cannot use."""

from itertools import permutations

import msgspec
import pytest

from cluster.protocol.table_messages import RegistryEntry as Entry
from cluster.registry import table
from cluster.registry import tombstones as tombstones_module
from cluster.registry.machines import MemberValue
from cluster.registry.table import RegistryTable, read_value

NAS = MemberValue("nas", "0" * 32, 1)


def merged(entries):
    result = RegistryTable()
    for entry in entries:
        result.merge(entry, bounded=True)
    return result


def test_the_greater_version_wins_and_then_the_greater_value_in_any_order():
    """Entries are not signed, so any member can rewrite one with a greater version."""
    losers = Entry("a/x", 1, b"9"), Entry("a/x", 2, b""), Entry("a/y", 1, b"1")
    winners = Entry("a/x", 2, b"1"), Entry("a/y", 2, b"")
    for order in permutations(losers + winners):
        result = merged(order)
        assert (set(result), result.hash) == (set(winners), RegistryTable(winners).hash)
        assert result.of_kind("a") == {"x": winners[0]}
        assert not any(result.merge(entry, bounded=True) for entry in order)


def test_a_writer_with_a_slow_clock_still_replaces_what_it_has_seen():
    held = merged([Entry("member/a", 5_000, b"{}")])
    assert [held.edit("member/a", NAS, time_ms).version for time_ms in (1, 9_000)] == [5_001, 9_000]
    assert held.merge(held.tombstone("member/a", 1), bounded=False)


def test_kinds_and_fields_of_later_releases_pass_through():
    later = Entry("comet/a", 1, b"\xff no JSON"), Entry("member/a", 1, b'{"name":"old","tail":[1.50]}')
    held = merged(later)
    assert set(held.differing(b"")) == set(later)
    edited = held.edit("member/a", NAS, 2)
    assert (read_value(edited, MemberValue), b'"tail":[1.50]' in edited.value) == (NAS, True)


@pytest.mark.parametrize(
    "value",
    [
        b"{",
        b"[]",
        b'{"\xff":1}',
        b'{"a":' * 1_500,
        msgspec.json.encode(msgspec.structs.replace(NAS, name="two\nlines")),
        msgspec.json.encode(msgspec.structs.replace(NAS, node="no hex")),
        msgspec.json.encode(msgspec.structs.replace(NAS, down_after_ms=-1)),
    ],
    ids=["cut", "list", "bytes", "deep", "name", "node", "time"],
)
def test_a_junk_value_reads_as_missing_and_can_be_overwritten(value):
    held = merged([Entry("member/a", 1, value)])
    assert read_value(held.get("member/a"), MemberValue) is None
    assert read_value(held.edit("member/a", NAS, 0), MemberValue) == NAS


def test_beyond_the_limit_all_nodes_drop_the_same_oldest_tombstones(monkeypatch):
    """Tombstones do not expire. Only past this limit can an old disk bring an entry back."""
    monkeypatch.setattr(tombstones_module, "TOMBSTONES_MAX", 2)
    tombstones, live = [Entry(f"a/{n}", n, b"") for n in range(1, 5)], Entry("a/live", 0, b"1")
    for order in permutations([*tombstones, live]):
        result = merged(order)
        assert set(result) == {*tombstones[2:], live}
        assert not result.merge(tombstones[0], bounded=True), "it would be flooded for ever"


def test_a_full_table_still_takes_changes_and_deletions_from_peers(monkeypatch):
    """After a flood, a node ignores new entries, also honest ones, but can still be cleaned up."""
    monkeypatch.setattr(table, "MERGED_MAX", 2)
    held = merged(Entry(f"a/{n}", 1, b"1") for n in range(3))
    assert set(held.of_kind("a")) == {"0", "1"}
    assert held.merge(Entry("a/0", 2, b"2"), bounded=True)
    assert held.merge(Entry("a/1", 2, b""), bounded=True)
