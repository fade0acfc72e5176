"""The view of one name's day."""

import re
import time
from contextlib import closing
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from storage import open_store
from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import single
from tests.processes import cluster, wait_until
from validator import Record, sign

pytestmark = pytest.mark.heavy

READ_CLIPBOARD = "navigator.clipboard.readText()"
HOUR_MS = 3_600_000
START_MS = time.time_ns() // 10**6 - 18 * HOUR_MS
# A value every 20 s for 18 hours, of which ten are silent.
STAMPS = [START_MS + ms for ms in range(0, 18 * HOUR_MS, 20_000) if not 2 * HOUR_MS < ms < 12 * HOUR_MS]
PEAK_MS = STAMPS[777]


def clock(ms):
    return time.strftime("%H:%M:%S", time.localtime(ms // 1000))


@pytest.fixture(scope="module", name="node")
def served(browser, tmp_path_factory):
    folder, now_ms = tmp_path_factory.mktemp("history") / "data", time.time_ns() // 10**6
    raws = dict.fromkeys(STAMPS, "-18 °C") | {PEAK_MS: "-4.2 °C"}
    records = [Record.of(f"home/{ms}", raw, sign(raw), ms, "series: freezer\n") for ms, raw in raws.items()]
    with closing(open_store(24 * HOUR_MS, None, folder, now_ms)) as store:
        store.add_many(records, now_ms)
    with single("--data-dir", str(folder)) as node:
        yield node


def test_a_plot_has_gaps_and_tells_the_exact_time_of_a_peak(node, open_tab):
    tab = open_tab(node)
    page, readout = tab.page, tab.page.locator(".readout")
    page.click("#values li")
    peak = re.compile(f"-4.2 °C .*{clock(PEAK_MS)}")
    expect(page.get_by_role("button", name="Highest")).to_contain_text(peak)
    expect(page.locator(".not-plotted:visible")).to_have_count(0)
    for plot in ("#values", "#history"):
        expect(page.locator(f"{plot} path").first).to_have_attribute("d", re.compile("^M[^M]+M[^M]+$"))
    area = page.get_by_role("slider")
    peak_x = area.bounding_box()["width"] * (PEAK_MS - START_MS) / (STAMPS[-1] - START_MS)
    area.hover(position={"x": peak_x + 5, "y": 20})
    expect(readout).to_contain_text(peak)
    for key, ms in (("Home", STAMPS[0]), ("End", STAMPS[-1])):
        area.press(key)
        expect(readout).to_contain_text(clock(ms))
    assert violations(tab) == []
    page.keyboard.press("Escape")
    expect(page).to_have_url(f"{node.url}/")


def test_a_copied_link_leads_to_the_peak_or_to_the_record(node, open_tab):
    node.post("four chairs", "orders/4711")
    page = open_tab(node).open("/?search=chairs#name=home/freezer").page
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])

    def follow(button):
        page.evaluate("navigator.clipboard.writeText('')")
        page.get_by_role("button", name=button, exact=True).first.click()
        wait_until(lambda: page.evaluate(READ_CLIPBOARD), "the link is copied")
        page.goto(page.evaluate(READ_CLIPBOARD))

    page.get_by_role("button", name="Highest").click()
    expect(page.locator("#history td + td").first).to_have_text("-4.2 °C")
    follow("Copy link")
    assert page.url == f"{node.url}/#name=home%2Ffreezer&at={PEAK_MS}"
    expect(page.locator("#history td + td").first).to_have_text("-4.2 °C")
    expect(page.locator(".readout")).to_contain_text(clock(PEAK_MS))
    page.keyboard.press("Escape")
    follow("Link")
    expect(page.locator("#record .payload")).to_have_text(["four chairs"])


def test_a_link_shows_its_record_whole_until_it_is_gone(open_tab):
    id, raw = "orders/7 & #8+%", "seven " * 5000 + "<img src=x>"
    with single() as node:
        node.post(raw, id)
        node.post_batch(["its id begins with the other"] * 150, id)
        tab = open_tab(node, width=390).open("/?search=seven")
        page = tab.page
        page.context.grant_permissions(["clipboard-read", "clipboard-write"])
        page.get_by_role("button", name="Link", exact=True).click()
        wait_until(lambda: page.evaluate(READ_CLIPBOARD), "the link is copied")
        page.goto(page.evaluate(READ_CLIPBOARD))
        expect(page.get_by_role("dialog", name=id).locator(".payload")).to_have_text(raw)
        assert violations(tab) == []
        tab.refusals = True
        node.ask("DELETE", f"/v1/records/{quote(id)}")
        expect(page.locator("#record")).to_contain_text("was retracted")
        expect(page.locator("#record .row")).to_have_count(0)
        page.goto(f"{node.url}/#record=orders/7")
        expect(page.locator("#record")).to_contain_text("no record with this id, or it has expired")
        tab.close()


def test_a_plot_says_what_it_leaves_out_and_claims_no_more(open_tab):
    with cluster() as nodes:
        nodes.constants["api.apps.series.plot.VALUES_MAX"] = 4
        node = nodes.add(multicast=False).wait_ready()
        for name, raws in {"solar": ("977 W", "3.4 kW", "2,600 W", "40 W"), "wind": "91234"}.items():
            for raw in raws:
                node.ask("PUT", f"/v1/series/{name}", raw)
        tab = open_tab(node)
        page = tab.page
        for name, brief, words, highest in (
            ("solar", "2 values", "leaves out 2 values", "977 W"),
            ("wind", "the oldest values", "too many values for one plot", "4"),
        ):
            value = page.locator(f"#values [data-name={name}]")
            value.scroll_into_view_if_needed()
            expect(value).to_contain_text(f"Not plotted: {brief}")
            value.click()
            expect(page.locator("#history .not-plotted")).to_contain_text(words)
            expect(page.get_by_role("button", name=f"Highest plotted {highest}")).to_be_visible()
            assert violations(tab) == []
            page.keyboard.press("Escape")
        tab.close()


def test_a_note_stands_for_the_plot_while_only_one_value_has_the_newest_unit(open_tab):
    with single() as node:
        for name, raws in {"solar": ("900 W", "977 W", "3.4 kW"), "door": ("open", "shut")}.items():
            for raw in raws:
                node.ask("PUT", f"/v1/series/{name}", raw)
        tab = open_tab(node)
        page = tab.page
        page.locator("#values li").scroll_into_view_if_needed()
        expect(page.get_by_text("Not plotted: 2 values")).to_be_visible()
        page.click("#values li")
        expect(page.get_by_text("only one value is an unambiguous number in kW")).to_be_visible()
        assert violations(tab) == []
        with page.expect_response(re.compile("/v1/plots/door")):
            page.goto(f"{node.url}/#name=door")
        expect(page.locator("#history .current")).to_have_text("shut")
        expect(page.locator("#history .not-plotted")).to_be_hidden()
        tab.close()


def test_the_dialog_begins_with_the_current_value_unless_it_was_deleted(node, open_tab):
    for raw in ("5 bar", "6 bar"):
        node.ask("POST", "/pump/pressure", raw)
    tab = open_tab(node).open("/#name=pump/pressure&at=1")
    expect(tab.page.locator("#history .current")).to_have_text("6 bar")
    tab.refusals = True
    node.ask("DELETE", "/pump/pressure")
    expect(tab.page.locator("#history")).to_contain_text("was deleted")
    expect(tab.page.locator("#history .current")).to_be_empty()


def test_the_values_come_in_pages_while_the_plot_is_loading(node, open_tab):
    page = open_tab(node, width=390).page
    page.route("**/v1/plots/*", lambda route: None)
    page.get_by_role("link", name=f"{len(STAMPS):,} values").click()
    rows = page.locator("#history tbody tr")
    expect(rows).to_have_count(100)
    expect(page.get_by_text("Loading the plot")).to_be_visible()
    for button, ms in (("Older", STAMPS[-101]), ("Newest", STAMPS[-1])):
        page.get_by_role("button", name=button, exact=True).click()
        expect(rows.first).to_contain_text(clock(ms))


def test_texts_stay_text_and_follow_posts_and_retractions(node, open_tab):
    name = "<img src=x onerror=alert(1)> 100% a+b&c#d"
    node.ask("PUT", f"/v1/series/{quote(name)}", name)
    page = open_tab(node).page
    page.get_by_role("link", name=name).click()
    expect(page.locator("#history h2")).to_have_text(name)
    id = node.ask("PUT", f"/v1/series/{quote(name)}", "next").json()["id"]
    expect(page.locator("#history td + td")).to_have_text(["next", name])
    node.ask("DELETE", f"/v1/records/{quote(id)}")
    expect(page.locator("#history td + td")).to_have_text([name])
    assert page.locator("img").count() == 0
