"""Finding older records in the dashboard, and being told about new ones while another tab is in front."""

import json

import pytest
from playwright.sync_api import Browser, expect

from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import NAMED_HOST, OpenTab, single
from tests.dashboard.tab import Tab
from tests.processes import NodeProcess, cluster

pytestmark = pytest.mark.heavy

KEEP_NOTIFICATIONS = """
window.shown = [];
window.Notification = class extends Notification {
  constructor(title, options) { super(title, options); shown.push([title, options.body]); }
};
"""
"""A page cannot ask the browser which notifications it shows. So keep what the real ones are made of."""


def test_older_records_are_loaded_by_scrolling_and_searching(open_tab: OpenTab) -> None:
    """The page starts with the latest records. The others come when they are needed, each of them once."""
    with single() as node:
        node.post_batch([f"line {n}" for n in range(250)], "old/")
        tab = open_tab(node)
        count = tab.page.locator("#feed-count")
        expect(count).to_have_text("100 shown")
        assert tab.page.locator(".row .whence").last.inner_text() == "posted here"
        assert tab.page.locator(".row time").count() == 100
        tab.page.fill("#feed-search", "LINE 7")
        expect(count).to_have_text("11 shown")
        node.post("line 8", "new/8")
        node.post("line 7", "new/7")
        tab.wait_rows("new/", 1)
        tab.page.fill("#feed-search", "")
        expect(count).to_have_text("100 shown")
        tab.page.focus("#feed-body")
        for shown in (200, 252):
            tab.page.keyboard.press("End")
            expect(count).to_have_text(f"{shown} shown")
        ids = tab.page.locator(".row .id").all_inner_texts()
        assert ids == [record["id"] for record in reversed(node.listing())]
        tab.close()


def test_alerts_come_by_priority_while_another_tab_is_in_front(browser: Browser) -> None:
    """Nothing is shown until the user asks for it, except a number in the title of the tab."""
    with single() as node:
        context = browser.new_context(permissions=["notifications"])
        page = context.new_page()
        page.add_init_script(KEEP_NOTIFICATIONS)
        tab = Tab(page, node.url).open()
        page.evaluate(
            "document.hasFocus = () => false"
        )  # Playwright makes every tab believe that it is in front
        title = f"One node, no peers · {node.get('/v1/node')['name']} · Dayfly"
        _post(node, "first", "max")
        expect(page).to_have_title(f"(1) {title}")
        page.click("#alerts-open")
        page.select_option("#alerts-notify", "high")
        page.select_option("#alerts-sound", "high")
        assert violations(tab) == []
        page.keyboard.press("Escape")
        expect(page.locator("#alerts-open")).to_have_text("Alerts: on")
        _post(node, "lunch?", "default")
        _post(node, "disk full", "high")
        page.wait_for_function("() => shown.length > 1")
        assert page.evaluate("shown.slice(1)") == [["disk full", "text"]]
        for count, priority in enumerate(("urgent", "HIGH", "5"), 3):
            _post(node, "unknown counts as default", "asap")
            _post(node, priority, priority)
            page.wait_for_function(f"() => shown.length >= {count}")
            assert page.evaluate("shown.at(-1)") == [priority, "text"]
        page.evaluate("dispatchEvent(new Event('focus'))")
        expect(page).to_have_title(title)
        tab.close()
        context.close()
        assert tab.troubles == []


def test_an_alert_that_a_restart_would_lose_comes_late_and_once(browser: Browser) -> None:
    with cluster() as nodes, browser.new_context(permissions=["notifications"]) as context:
        own, other = nodes.start(2)
        page = context.new_page()
        page.add_init_script(KEEP_NOTIFICATIONS + "document.hasFocus = () => false;")
        page.add_init_script("localStorage.setItem('dayfly.alerts', JSON.stringify({notify: 'high'}))")
        tab = Tab(page, own.url).open("/?prefix=elsewhere/")
        tab.console_counts = False  # The browser reports each failed request.
        _post(other, "before", "max")
        other.post_batch(["more than the page remembers"] * 5100, "flood/")
        page.wait_for_function("() => document.title.startsWith('(5,101)') && shown.length")
        own.kill()
        _post(other, "meanwhile", "max")
        other.post_batch(["more than a page of the list"] * 150, "later/")
        # The page must not reconnect early, and get the records by chance while its node copies them.
        context.set_offline(True)
        own.start()
        nodes.wait_linked()
        nodes.wait_equal(5252)
        context.set_offline(False)
        page.wait_for_function("() => shown.length > 1")
        _post(other, "after", "max")
        page.wait_for_function("() => document.title.startsWith('(5,253)') && shown.length > 2")
        assert [title for title, _ in page.evaluate("shown")] == ["before", "meanwhile", "after"]
        assert tab.troubles == []


def _post(node: NodeProcess, title: str, priority: str) -> None:
    body = json.dumps({"raw": "text", "attributes": {"title": title, "priority": priority}})
    assert node.ask("POST", "/v1/records", body, content_type="application/json").status == 201


def test_the_page_says_why_the_browser_forbids_notifications(browser: Browser) -> None:
    """Browsers forbid them on pages that come over plain HTTP from another machine."""
    with single("--http-host", NAMED_HOST) as node:
        tab = Tab(browser.new_page(), node.url.replace("127.0.0.1", NAMED_HOST)).open()
        tab.page.click("#alerts-open")
        expect(tab.page.locator("#alerts-why")).to_contain_text("without HTTPS")
        tab.page.select_option("#alerts-notify", "min")
        expect(tab.page.locator("#alerts-notify")).to_have_value("off")
        tab.close()
        # The browser says that it ignores this header without HTTPS.
        assert [text for text in tab.troubles if "Cross-Origin-Opener-Policy" not in text] == []
