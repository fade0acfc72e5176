"""The dashboard as a reader: the phone's first screen, topics, counts and names."""

import re

import pytest
from playwright.sync_api import expect

from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import single
from tests.dashboard.tab import FOLLOWS_MS, Tab
from tests.processes import cluster

pytestmark = pytest.mark.heavy


def has(page, selector, text):
    # After a slow response, the page waits up to 30 s before it counts the topics again.
    expect(page.locator(selector)).to_have_text(text, timeout=30_000 + FOLLOWS_MS)


def unread(page, **counts):
    has(page, "#topics a:has(.unread:not([hidden]))", [f"{name}{n} unread" for name, n in counts.items()])


def test_a_phone_shows_records_first_and_remembers_what_was_read(browser):
    with single() as node, browser.new_context(viewport={"width": 390, "height": 844}) as context:
        node.ask("PUT", "/v1/series/backups/nightly?in=26h&back=back", "no backup")
        for n in range(8):
            node.ask("POST", "/alerts", f"disk {n}", title="Disk")
        for n in range(3):
            node.ask("PUT", "/v1/series/home/temp", str(n))
        node.post("hello", "chat/01mav0p2q7x4ax0z62vjj799g1")
        tab = Tab(page := context.new_page(), node.url).open()
        unread(page, alerts=8, chat=1, home=1)
        has(page, "#feed-count", "10 shown")
        has(page, "#fact-records", "10")
        assert page.locator(".row-foot", has_text="chat/").bounding_box()["height"] < 2 * 24  # one line

        page.goto(f"{node.url}/alerts")
        has(page, ".row .topic", ["alerts"] * 8)
        expect(page.locator("#warnings")).to_contain_text("no destination gets")
        warnings = page.locator("#notices").bounding_box()["height"]
        assert page.locator(".row").first.bounding_box()["y"] - warnings < 170
        expect(page.locator(".row").nth(4)).to_be_in_viewport()
        assert re.match(r"alerts\s+posted here\s.*Disk\s+disk 7\s+alerts/", page.inner_text(".row"), re.S)
        unread(page, chat=1, home=1)
        page.get_by_role("link", name="All").press("Enter")
        node.post("new", "alerts/new")
        unread(page, alerts=1, chat=1, home=1)
        page.reload()
        unread(page, alerts=1, chat=1, home=1)

        views = {"Status": "#checks", "Post": "#post", "Files": "#files", "Cluster": "#map"}
        for scheme, (name, panel) in zip(["light", "dark"] * 2, views.items(), strict=True):
            page.emulate_media(color_scheme=scheme)
            page.locator("#views").get_by_role("button", name=name).press("Enter")
            expect(page.locator(panel)).to_be_in_viewport()
            assert violations(tab) == []
        tab.view("records")
        page.press("#feed-options", "Enter")
        expect(page.locator("#feed-search")).to_be_visible()
        for width, scheme in ((390, "dark"), (390, "light"), (1366, "light"), (1366, "dark")):
            page.set_viewport_size({"width": width, "height": 844})
            page.emulate_media(color_scheme=scheme)
            assert violations(tab) == []
        page.press("#topics-read", "Enter")
        unread(page)
        assert tab.troubles == []


def test_a_restarted_sender_keeps_its_whole_name(open_tab):
    name = "the-backup-server-in-the-cellar"
    with cluster() as nodes:
        reader, sender = nodes.add("--name", "reader"), nodes.add("--name", name)
        nodes.wait_linked()
        assert sender.ask("PUT", "/v1/records/alerts/1?wait=all", "before").status == 201
        sender.kill()
        sender.start().wait_ready()
        tab = open_tab(reader, width=390)
        has(tab.page, ".row .whence", f"from {name}")
        tab.view("cluster")
        label = tab.page.locator("#map .name", has_text=name).last
        expect(label).to_be_in_viewport(ratio=1)
        tab.close()
