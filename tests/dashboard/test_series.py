"""One row for a series, and the panel of what is expected."""

import re
import signal
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from tests.api.dashboard.test_series import values
from tests.dashboard.conftest import single
from tests.dashboard.tab import FOLLOWS_MS
from tests.dashboard.test_page import violations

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
    has(row.locator("figcaption"), re.compile("^-3 to 35 since"))
    asked = tab.page.evaluate("performance.getEntriesByType('resource').map(e => [e.name, e.transferSize])")
    assert sum(size for url, size in asked if re.search("/v1/(records|plots|series)", url)) < 30_000

    row.locator(".retract").focus()
    node.post("later", "alerts/window")
    values(node, "home", "wind", [str(n) for n in range(1200)])
    put(node, "home/temp", "40")
    has(row.locator("figcaption"), re.compile("^-3 to 40 since"))
    has(tab.page.locator(".row .id"), ["home/wind", "alerts/window", "home/temp", "alerts/door"])
    put(node, "home/temp", "sensor FAILED")
    has(tab.page.locator(".row .id"), ["home/temp", "home/wind", "alerts/window", "alerts/door"])
    expect(row.locator("figure")).to_be_hidden()
    expect(row.locator(".retract")).to_be_focused()
    tab.close()


def test_long_texts_are_not_fetched_again_by_the_polls(node, open_tab):
    for query in ("", "in=26h&back=back"):
        put(node, "backups/log", "long " * 10_000, query)
    tab = open_tab(node, width=390)
    has(tab.page.locator("#expected-count"), "1 fine")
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
    tab.page.click("#retract .strong")
    has(texts, ["state two"])
    tab.page.fill("#feed-search", "state")
    has(texts, ["state two", "state one"])
    tab.page.fill("#feed-search", "")
    tab.page.fill("#feed-prefix", "job/state")
    has(texts, ["state two"])
    node.ask("DELETE", "/job/state")
    has(texts.filter(has_text="state two"), [])
    tab.close()


def test_the_panel_lists_what_is_expected_and_is_never_fine_without_an_answer(node, open_tab):
    tab = open_tab(node, width=390)
    page, states = tab.page, tab.page.locator("#expected .state")
    expect(page.locator("#expected")).to_be_hidden()
    put(node, "z/pump", "no report", "in=26h&back=back")
    put(node, "backups/nightly", "no backup", "in=26h&back=back")
    for raw in ("1", "2"):
        put(node, f"{MARKUP} 100% ", raw)
    put(node, f"{MARKUP} 100% ", MARKUP, "in=3d")
    has(page.locator("#expected-count"), "2 fine · 1 waiting")
    has(page.locator("#expected .text").last, MARKUP)
    tab.row(MARKUP).scroll_into_view_if_needed()  # only rows on the screen ask for a plot
    has(tab.row(f"{MARKUP} 100%").locator("figcaption"), re.compile("^1 to 2"))
    assert page.locator("img").count() == 0
    assert page.evaluate("document.documentElement.scrollWidth") <= 390
    put(node, "z/pump", "no report", "in=10s&back=back")
    expect(states.first).to_contain_text("late since", timeout=10_000 + FOLLOWS_MS)
    has(
        states,
        [re.compile(words) for words in ("^late since", "^fine, due in 25 h 59", "^will be posted in")],
    )
    page.get_by_role("button", name="Expected: 1 late").click()
    expect(states.first).to_be_visible()
    for scheme in ("light", "dark"):
        page.emulate_media(color_scheme=scheme)
        assert violations(tab) == []

    # A frozen node closes no socket, so the page is still connected.
    tab.node_goes = True
    node.signal(signal.SIGSTOP)
    try:
        has(page.locator("#expected-count"), "1 late · 2 unknown")
        assert "fine" not in page.inner_text("#expected")
    finally:
        node.signal(signal.SIGCONT)
    has(page.locator("#expected-count"), "1 late · 1 fine · 1 waiting")
    for name in ("z/pump", f"{MARKUP} 100% "):
        node.ask("DELETE", f"/v1/series/{quote(name)}")
    has(page.locator("#expected-count"), "1 fine")
    put(node, "z/pump", "no report", "in=26h&back=back&failure=broke")
    expect(page.get_by_role("button", name="Expected: 1 failed")).to_be_visible(timeout=FOLLOWS_MS)
    has(states.first, re.compile("^failed"))
    node.ask("PUT", "/v1/pauses/z/?for=1h")
    has(states.first, re.compile("^paused until"))
    node.ask("DELETE", "/v1/series/z/pump")
    has(page.locator("#expected-count"), "1 fine")
    node.kill()
    has(page.locator("#expected-doubt"), re.compile("^No connection"))
    has(states, [re.compile("^unknown, was due")])
    node.start()
    expect(page.locator("#expected")).to_be_hidden()
    tab.close()
