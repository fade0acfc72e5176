"""One row for a series, and the panel of values."""

import re
from datetime import UTC, datetime
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from tests.api.apps.dashboard.sample_values import NUMBERS, TEXTS, values
from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import single
from tests.dashboard.tab import Tab

pytestmark = pytest.mark.heavy

MARKUP = "<img src=x onerror=window.owned=1>"


def has(locator, text):
    expect(locator).to_have_text(text)


def put(node, name, raw, query=""):
    answer = node.ask("PUT", f"/v1/series/{quote(name)}?{query}", raw)
    assert answer.status == 201, answer.body


@pytest.fixture(name="node")
def own_node(browser):
    with single() as node:
        yield node


def test_a_chatty_sensor_has_one_row_and_costs_few_requests(node, open_tab):
    node.post("the door is open", "alerts/door")
    values(node, "home", "temp", ["-3", *["20"] * 9998, "35"])
    put(node, "home/temp", "21.5")
    tab = open_tab(node)
    has(tab.page.locator(".row .id"), ["home/temp", "alerts/door"])
    row = tab.row("home/temp")
    has(row.locator(".payload"), "21.5")
    has(row.locator(".summary p"), re.compile(r"(just now|\d+ s ago) · 10,001 values"))
    plot = tab.page.locator('#values [data-name="home/temp"] .plot')
    tab.page.locator("#values").scroll_into_view_if_needed()  # only values on the screen ask for a plot
    expect(plot).to_have_accessible_name(re.compile("^-3 to 35, from"))
    asked = tab.page.evaluate("performance.getEntriesByType('resource').map(e => [e.name, e.transferSize])")
    assert sum(size for url, size in asked if re.search("/v1/(records|plots|series)", url)) < 30_000

    row.locator(".retract").focus()
    node.post("later", "alerts/window")
    values(node, "home", "wind", [str(n) for n in range(1200)])
    put(node, "home/temp", "40")
    expect(plot).to_have_accessible_name(re.compile("^-3 to 40, from"))
    has(tab.page.locator(".row .id"), ["home/wind", "alerts/window", "home/temp", "alerts/door"])
    put(node, "home/temp", "sensor FAILED")
    has(tab.page.locator(".row .id"), ["home/temp", "home/wind", "alerts/window", "alerts/door"])
    expect(plot).to_be_hidden()
    expect(row.locator(".retract")).to_be_focused()
    tab.close()


def test_long_texts_are_not_fetched_again_by_the_polls(node, open_tab):
    put(node, "backups/log", "long " * 10_000)
    put(node, "backups/log", "long " * 1_500, "in=26h&back=back")  # A check has at most 8 KiB.
    tab = open_tab(node, width=390)
    has(tab.row("backups/log").locator(".count"), " · 1 value")
    asked = tab.page.evaluate(
        "performance.getEntriesByType('resource').map(e => [e.name, e.decodedBodySize])"
    )
    assert 0 < max(size for url, size in asked if "/v1/series" in url) < 2000
    tab.close()


def test_the_row_follows_pause_retraction_search_and_delete(node, open_tab):
    tab = open_tab(node)
    texts = tab.page.locator(".row .payload", has_text="state")
    put(node, "job/state", "state one")
    has(texts, ["state one"])
    tab.page.click("#feed-pause")
    for raw in ("state two", "state three"):
        put(node, "job/state", raw)
    node.post("after them", "other/1")
    has(tab.page.locator("#feed-new"), "2 new")
    has(texts, ["state one"])
    tab.page.click("#feed-pause")
    has(texts, ["state three"])
    tab.row("job/state").locator(".retract").click()
    tab.page.click("#retract-one")
    has(texts, ["state two"])
    tab.page.fill("#feed-search", "state")
    has(texts, ["state two", "state one"])
    tab.page.fill("#feed-search", "")
    tab.page.fill("#feed-prefix", "job/state")
    has(texts, ["state two"])
    node.ask("DELETE", "/job/state")
    has(texts, [])
    tab.close()


def test_values_have_a_panel_whose_plots_have_a_scale(node, open_tab):
    tab = open_tab(node, width=1366)
    page, names = tab.page, tab.page.locator("#values h3")
    expect(page.locator("#values")).to_be_hidden()
    hostile = f"{MARKUP} 100% "
    for name, raws in {hostile: ("7.9 °C", "-2,5°C"), "disk": (" 79%\n", "81%"), "door": ("open",)}.items():
        for raw in raws:
            put(node, name, raw.encode())
    has(names, [hostile, "disk"])
    has(page.locator("#values .current"), ["-2,5 °C", "81%"])
    page.locator("#values li").last.scroll_into_view_if_needed()
    time = re.compile(r"\d\d:\d\d:\d\d$")
    has(page.locator("#values .plot span"), ["7.9 °C", "-2.5 °C", time, time, "81%", "79%", time, time])
    assert page.locator("img").count() == 0
    for scheme in ("light", "dark"):
        page.emulate_media(color_scheme=scheme)
        assert violations(tab) == []

    node.ask("DELETE", "/v1/series/disk")
    has(names, [hostile])
    for n in range(20):
        put(node, f"room/{n:02}", "20")
    expect(names).to_have_count(8)
    page.get_by_role("button", name="Show more values").press("Enter")
    expect(names).to_have_count(21)

    script = "async raws => raws.map(raw => ({raw})).map((await import('/static/plot.js')).numberIn)"
    read = [n and (n["value"], n["unit"]) for n in page.evaluate(script, [*NUMBERS, *TEXTS])]
    assert read == [*NUMBERS.values(), *[None] * len(TEXTS)]
    tab.close()


def test_a_notice_tells_its_trouble_and_no_sender_and_reading_it_adds_no_row(node, open_tab):
    tab = open_tab(node)
    texts = tab.page.locator(".row .payload")
    put(node, "backups/nightly", "no backup", "in=26h&back=back&failure=broke")
    has(tab.page.locator(".row.wrong .label"), ["failed"])
    has(tab.page.locator(".row .whence > span:first-child"), [""])
    assert node.ask("PUT", "/backups/nightly/clear").status == 200
    node.post("after it", "other/1")
    has(texts, ["after it", "broke"])
    tab.open()
    has(texts, ["after it", "broke"])
    has(tab.page.locator(".row.wrong .payload"), ["broke"])
    tab.close()


def test_the_form_stays_above_the_plots(node, open_tab):
    put(node, "backups/nightly", "no backup", "in=26h&back=back")
    for n in range(16):
        put(node, f"room/{n % 8}", str(n))
    tab = open_tab(node)
    expect(tab.page.locator("#values .plot").first).to_be_visible()
    expect(tab.page.locator("#post-open")).to_be_in_viewport()
    tab.close()


def test_rows_and_plots_get_their_date_at_midnight(node, browser):
    for raw in ("20", "21"):
        put(node, "home/temp", raw)
    zone_at_noon = f"Etc/GMT{datetime.now(UTC).hour - 12:+}"

    def at_night(route):  # The page takes its time from the node.
        body = route.fetch().json()
        route.fulfill(json=body | {"wall_ms": body["wall_ms"] + 13 * 3_600_000})

    with browser.new_context(timezone_id=zone_at_noon) as context:
        tab = Tab(page := context.new_page(), node.url).open()
        page.locator("#values").scroll_into_view_if_needed()
        times = page.locator(".row time, #values .first")
        has(times, [re.compile(r"^\d\d:\d\d:\d\d$")] * 2)
        page.route("**/v1/node", at_night)
        has(times, [re.compile(r"^\d+ \w+, \d\d:")] * 2)
        page.unroute_all(behavior="ignoreErrors")
    assert tab.troubles == []
