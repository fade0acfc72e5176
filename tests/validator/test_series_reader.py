"""The readers of `validator/series.py` search a label. They must agree with its parser."""

from hypothesis import given
from hypothesis import strategies as st

from validator import Record
from validator.series import ending_in, ending_of, has_series, is_planned, name_in, name_of

NAMES = ("click", "ends", "planned", "series", "sub-series", "title", "unplanned", "weekends")
VALUES = ("clear", "delete", "deleted", "1", "ends: clear", "series: x", "planned: 1")


@given(st.dictionaries(st.sampled_from(NAMES), st.sampled_from(VALUES)))
def test_only_a_whole_name_at_the_start_of_a_line_is_an_attribute(attributes):
    label = "".join(f"{name}: {attributes[name]}\n" for name in sorted(attributes))
    record = Record.of("home/1", "text", "", 1, label)
    ending = attributes["ends"] if attributes.get("ends") in ("clear", "delete") else None
    assert ending_of(record) == ending_in(attributes) == ending
    assert has_series(record) == ("series" in attributes)
    assert is_planned(record) == ("planned" in attributes)
    assert name_of(record) == name_in(record.id, attributes.get("series", ""))
