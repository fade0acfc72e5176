"""What the dashboard asks the node about a series: a folded list and a plot."""

import json

import pytest

from api.series.plot import POINTS_MAX, PointView, Spans
from tests.api.nodes import lone_node


@pytest.fixture(scope="module", name="node")
def served():
    with lone_node() as node:
        yield node


def values(node, topic, series, raws):
    lines = [
        json.dumps({"id": f"{topic}/{series}{n}", "raw": raw, "attributes": {"series": series}})
        for n, raw in enumerate(raws)
    ]
    answer = node.ask("POST", "/v1/records", "\n".join(lines), content_type="application/x-ndjson")
    assert answer.body.count(b'"status":201') == len(raws)


def test_a_folded_list_has_the_current_value_and_finds_it_by_name(node):
    node.post("plain", "fold/note")
    node.post("first", "fold/temp")
    for raw in ("20", "21"):
        node.ask("POST", "/fold/temp", raw)

    def listed(query):
        return [record["raw"] for record in node.get(f"/v1/records?{query}")["records"]]

    assert listed("prefix=fold/") == ["plain", "first", "20", "21"]
    assert listed("prefix=fold/&newest=1") == ["plain", "21"]
    assert listed("prefix=fold/temp&newest=1&before=now") == ["21"]
    assert node.ask("GET", "/v1/records?newest=perhaps").status == 400


def test_a_plot_keeps_the_peaks_and_skips_what_is_no_number(node):
    junk = ["nan", "inf", "1e999", "0x10", "1_000", "9" * 400, "21 C", "\u0663\u0663"]
    values(node, "plot", "t", ["-7.5\n", *junk, *["5"] * 1100, "1e1"])
    points = node.get("/v1/plots/plot/t")["points"]
    assert len(points) <= POINTS_MAX
    assert (min(p["low"] for p in points), max(p["high"] for p in points)) == (-7.5, 10)
    assert node.get("/v1/plots/plot/none") == {"points": []}
    assert node.get("/v1/plots/" + "x" * 300)["code"] == "too-large"


def test_a_day_of_values_becomes_few_points_in_order():
    spans = Spans()
    for n in reversed(range(10_000)):
        value = 99.0 if n == 4321 else 1.0
        spans.add(PointView(n * 8640, value, value))
    points = spans.points()
    assert POINTS_MAX // 2 <= len(points) <= POINTS_MAX
    assert points[-1].time_stamp == 9999 * 8640
    (peak,) = (point.time_stamp for point in points if point.high == 99)
    assert 0 <= peak - 4321 * 8640 < 86_400_000 / 60


def test_a_brief_list_cuts_the_texts_that_a_page_polls(node):
    text = "ü" * 5000
    for query in ("", "?in=1h"):
        assert node.ask("PUT", f"/v1/series/long/log{query}", text.encode()).status == 201
    for query, chars in (("", 5000), ("&brief=1", 200)):
        (entry,) = node.get(f"/v1/series?prefix=long/{query}")["series"]
        assert entry["newest"]["raw"] == entry["plan"]["raw"] == text[:chars]
        assert entry["newest"]["size"] == 10_000
