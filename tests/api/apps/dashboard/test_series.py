"""What the dashboard asks the node about a series: a folded list and a plot."""

import pytest

from api.apps.series.plot import POINTS_DEFAULT, Spans
from node.apps.values.number import number_in
from tests.api.apps.dashboard.sample_values import NUMBERS, TEXTS, values
from tests.api.nodes import lone_node
from tests.processes import cluster


@pytest.fixture(scope="module", name="node")
def served():
    with lone_node() as node:
        yield node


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
    assert len(points) <= POINTS_DEFAULT
    assert (min(p["low"] for p in points), max(p["high"] for p in points)) == (-7.5, 10)
    assert node.get("/v1/plots/plot/none") == {"points": []}
    assert node.get("/v1/plots/" + "x" * 300)["code"] == "too-large"


def test_numbers_are_read_as_tools_print_them():
    assert {raw: number_in(raw) for raw in [*NUMBERS, *TEXTS]} == NUMBERS | dict.fromkeys(TEXTS)


def test_a_plot_has_only_the_unit_of_the_newest_number(node):
    for raw in ("980M", "1.1G", "1,5G", "no disk"):
        node.ask("PUT", "/v1/series/unit/used", raw)
    plot = node.get("/v1/plots/unit/used")
    assert (plot["unit"], [point["high"] for point in plot["points"]]) == ("G", [1.1, 1.5])
    assert set(plot) == {"points", "unit"}
    assert node.get("/v1/plots/unit/used?points=9")["left_out"] == 2


@pytest.mark.parametrize("is_also_an_id", [False, True])
def test_the_alarm_and_the_recovery_of_a_silent_sensor_are_no_values_left_out(node, is_also_an_id):
    name = f"silent-{is_also_an_id}/t"
    if is_also_an_id:  # The plot then reads the records instead of the index.
        node.post("19", name)
    for raw, tags in (
        ("20", ""),
        ("silent", "report-missing"),
        ("back", "recovered"),
        ("off", ""),
        ("21", ""),
    ):
        assert node.ask("PUT", f"/v1/series/{name}?tags={tags}", raw).status < 300
    plot = node.get(f"/v1/plots/{name}?points=1")
    assert (plot["points"][0]["high"], plot["left_out"]) == (21, 1)


@pytest.mark.parametrize(
    ("limit", "said"),
    [(4, (9, 1, None)), (3, (2, 1, True))],
)
def test_a_plot_says_that_older_values_are_beyond_its_limit(limit, said):
    with cluster() as c:
        c.constants["api.apps.series.plot.VALUES_MAX"] = limit
        node = c.add(multicast=False).wait_ready()
        for raw in ("9", "off", "1", "2"):
            node.ask("PUT", "/v1/series/t", raw)
        plot = node.get("/v1/plots/t?points=1")
    assert (plot["points"][0]["high"], plot.get("left_out"), plot.get("more")) == said


def test_the_list_of_numbers_pages_past_other_names(node):
    for name, raw in zip("aabbcde", ("1", "broken", "text", "79%", "text", "2", "3"), strict=True):
        node.ask("PUT", f"/v1/series/some/{name}", raw)
    node.ask("PUT", "/v1/series/some/check?in=1h&back=back", "5")

    def listed(query):
        page = node.get(f"/v1/series?prefix=some/&numbers=1&{query}")
        return "".join(entry["name"].removeprefix("some/") for entry in page["series"]), page["more"]

    assert listed("limit=2") == ("bd", True)
    assert listed("after=some/d") == ("e", False)
    assert listed("waiting=1") == ("", False)
    node.ask("DELETE", "/v1/series/some/d")
    assert listed("limit=2") == ("be", False)


def test_marking_as_read_adds_nothing_to_a_topic(node):
    node.ask("POST", "/seen/nightly", "alarm")
    assert node.ask("PUT", "/seen/nightly/clear").status == 200
    assert [t["records"] for t in node.get("/v1/topics")["topics"] if t["prefix"] == "seen/"] == [1]


def test_a_day_of_values_becomes_few_points_in_order():
    spans = Spans(POINTS_DEFAULT)
    for n in reversed(range(10_000)):
        value = 99.0 if n == 4321 else 1.0
        spans.add(n * 8640, value)
    points = spans.points()
    assert POINTS_DEFAULT // 2 <= len(points) <= POINTS_DEFAULT
    assert points[-1].time_stamp == 9999 * 8640
    assert [point.high_at for point in points if point.high == 99] == [4321 * 8640]
    assert (points[0].first_at, points[0].low_at, points[0].high_at) == (0, 0, 0)


def test_only_a_client_that_asks_for_points_gets_their_times(node):
    for raw in ("5", "9", "1", "4"):
        node.ask("PUT", "/v1/series/times/t", raw)
    at = {value["raw"]: value["time_stamp"] for value in node.get("/v1/series/times/t?history=1")["records"]}
    assert node.get("/v1/plots/times/t?points=1")["points"] == [
        {
            "time_stamp": at["4"],
            "low": 1,
            "high": 9,
            "first_at": at["5"],
            "low_at": at["1"],
            "high_at": at["9"],
        }
    ]
    assert set(node.get("/v1/plots/times/t")["points"][0]) == {"time_stamp", "low", "high"}
    assert node.get("/v1/plots/times/t?points=0")["detail"] == "points='0' is not a number from 1 to 1000"


def test_a_brief_list_cuts_the_texts_that_a_page_polls(node):
    text = "ü" * 5000
    for query in ("", "?in=1h"):
        assert node.ask("PUT", f"/v1/series/long/log{query}", text.encode()).status == 201
    for query, chars in (("", 5000), ("&brief=1", 200)):
        (entry,) = node.get(f"/v1/series?prefix=long/{query}")["series"]
        assert entry["newest"]["raw"] == entry["plan"]["raw"] == text[:chars]
        assert entry["newest"]["size"] == 10_000
