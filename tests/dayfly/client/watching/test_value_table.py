"""What a watch takes from a node with a trouble. tests/system/test_follow_module.py has real nodes."""

from dayfly.client.watching.value_table import ValueTable
from node.schema.records import ReceivedRecord

V1, V2, V3, V4 = (ReceivedRecord(f"k/{n}", "", "", n, 100 + n, f"digest{n}", 0) for n in range(1, 5))


def table_with(record):
    table = ValueTable([])
    assert table.begin({"k": record}, "a", "", 0) == {"k": record}
    assert table.give("k", record)
    return table


def test_a_backlog_passes_only_from_the_known_value_on():
    table = table_with(V3)
    assert table.begin({"k": V1}, "b", "behind", 0) == {}
    assert [table.change("k", record, 0) for record in (V2, V3, V4, V2)] == [False, True, True, True]


def test_a_removed_value_stays_away_until_it_would_have_expired():
    table = table_with(V2)
    assert table.change("k", None, 0)
    assert table.give("k", None)
    assert table.begin({"k": V2}, "b", "isolated", 101) == {}
    assert table.begin({"k": V2}, "c", "isolated", 102) == {"k": V2}


def test_a_name_goes_only_with_the_node_that_had_it():
    assert table_with(V2).begin({}, "a", "behind", 0) == {"k": None}
    table = table_with(V2)
    assert table.begin({}, "b", "behind", 0) == table.begin({}, "b", "behind", 0) == {}
    assert table.begin({}, "b", "", 0) == {"k": None}


def test_a_node_that_stays_well_is_believed():
    table = table_with(V2)
    table.begin({"k": V1}, "b", "isolated", 0)
    assert [table.keepalive(trouble, 0) for trouble in ("", "behind", "", "", "")] == [
        {},
        {},
        {},
        {"k": V1},
        {},
    ]
