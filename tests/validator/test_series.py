"""The name of a value, who may read it, and its rank."""

import pytest

from validator import Record, write_label
from validator.series import is_readable, name_of, rank_in, rank_of, value_id


def value_of(name, suffix="abc"):
    id, series = value_id(name, suffix)
    return Record.of(id, "text", "", 1, write_label({"series": series}))


@pytest.mark.parametrize("name", ["home/temp", "a.txt", "a/", "a/ b ", "100% /", "é" * 200 + "/b"])
def test_a_value_keeps_any_name(name):
    assert name_of(value_of(name)) == name


@pytest.mark.parametrize(
    ("name", "prefix", "readable"),
    [("hosts/zeta", "hosts/", True), ("hosts/alpha", "hosts/a", True), ("hosts/zeta", "hosts/a", False)],
)
def test_an_id_that_matches_a_prefix_by_chance_does_not_open_a_value(name, prefix, readable):
    assert value_of(name).id.startswith(prefix)
    assert is_readable(value_of(name), (prefix,)) is readable


def test_a_scheduled_message_does_not_outdate_a_value_that_was_posted_after_it_was_planned():
    scheduled = Record.of("a/1", "text", "", 30, "planned: 10\nseries: s\n")
    posted = Record.of("a/2", "text", "", 20, "series: s\n")
    assert rank_of(scheduled) < rank_of(posted)
    for record in (scheduled, posted):
        assert rank_in(record.attributes, record.time_stamp, record.digest.hex()) == rank_of(record)
