"""The floors that lie ahead at a start return only if the clock is set past them soon."""

import pytest

from node.data.floors_ahead import FloorsAhead
from tests.node.admissions import MINUTE_MS, T0, make
from validator.floors import NAME, OUTDATED, floor_id


@pytest.mark.parametrize("kind", [NAME, OUTDATED])
@pytest.mark.parametrize(
    ("ahead", "after", "set_by", "returns"),
    [
        pytest.param(40, 0, 40, True, id="set at once"),
        pytest.param(40, 10, 300, True, id="set after ten minutes"),
        pytest.param(40, 11, 300, False, id="set too late"),
        pytest.param(40, 1, 20, False, id="set by too little"),
        pytest.param(3, 8, 0, False, id="its time merely comes"),
        pytest.param(3, 8, 5, True, id="set after its time has come"),
    ],
)
def test_a_floor_returns_if_the_corrected_clock_had_reached_it_at_the_start(
    kind, ahead, after, set_by, returns
):
    """All figures are minutes."""
    floor = make(floor_id(kind, "a/x"), "", T0 + ahead * MINUTE_MS)
    kept, now_s = FloorsAhead([floor], 100), 100 + after * 60
    assert kept.take_due(now_s, T0 + after * MINUTE_MS) == []
    corrected_ms = T0 + (after + set_by) * MINUTE_MS
    assert kept.take_due(now_s, corrected_ms) == [floor] * returns
    assert kept.take_due(now_s, corrected_ms) == []
