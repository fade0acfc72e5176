"""Alerts in the browser when a node was cut off, a clock is corrected, or the login ends."""

import json
import signal

import pytest
from playwright.sync_api import expect

from cluster.keys.cluster_key import ClusterKey
from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import single
from tests.dashboard.login import admin, log_in
from tests.dashboard.tab import Tab
from tests.processes import cluster, free_port, wait_until

pytestmark = pytest.mark.heavy

IN_THE_BACKGROUND = """
document.hasFocus = () => false;
window.Notification = class extends Notification {
  constructor(title, options) {
    super(title, options);
    keep({title, body: this.body, tag: this.tag, timestamp: this.timestamp});
  }
};
"""


class AlertedTab(Tab):
    """A tab in the background that keeps its notifications in `shown`, also over a reload."""

    def __init__(self, page, url):
        super().__init__(page, url)
        self.shown = []
        self.console_counts = False  # The browser reports each failed request.
        page.expose_function("keep", lambda notification: self.shown.append(notification))
        page.add_init_script(IN_THE_BACKGROUND)

    def switch_on(self):
        """Switch notifications on, and return what the dialog says about the login."""
        self.page.click("#alerts-open")
        self.page.select_option("#alerts-notify", "high")
        self.wait_shown("Dayfly")
        words = self.page.inner_text("#alerts")
        assert violations(self) == []
        self.page.keyboard.press("Escape")
        self.page.wait_for_function("() => localStorage.getItem('dayfly.alerts')")
        self.shown.clear()
        return words

    def change_arrivals(self, old, new):
        """Shorten a limit in the script."""

        def changed(route):
            text = route.fetch().text()
            assert old in text
            route.fulfill(body=text.replace(old, new), content_type="text/javascript")

        self.page.route("**/static/arrivals.js", changed)

    def wait_shown(self, title):
        """Wait for a notification, and return the titles of all."""

        def is_shown():
            self.page.wait_for_timeout(20)  # Playwright calls `keep` only while it is in use.
            return any(each["title"] == title for each in self.shown)

        wait_until(is_shown, f"the notification {title!r} is shown")
        return [each["title"] for each in self.shown]


@pytest.fixture
def page(browser):
    with browser.new_context(permissions=["notifications"]) as context:
        yield context.new_page()


@pytest.fixture(scope="module")
def private(browser, tmp_path_factory):
    key = tmp_path_factory.mktemp("alerts") / "key"
    key.touch(0o600)
    key.write_text(ClusterKey(b"k" * 32).line)
    with single("--key-file", str(key), "--private") as node:
        yield node


def alert(node, title):
    body = json.dumps({"raw": "text", "attributes": {"title": title, "priority": "max"}})
    answer = node.ask("POST", "/v1/records", body, content_type="application/json")
    assert answer.status == 201
    return node.get(f"/v1/records/{answer.json()['id']}")


def test_an_alert_from_a_node_that_was_cut_off_comes_late_and_once(page):
    peer = f"127.0.0.1:{free_port()}"
    with cluster() as nodes:
        own = nodes.add(multicast=False).wait_ready()
        cut_off = nodes.add("--peer", peer, multicast=False).wait_ready()
        alert(cut_off, "before the page was opened")
        tab = AlertedTab(page, own.url)
        tab.change_arrivals("OVERLAP_MS = 5 * 60_000", "OVERLAP_MS = 0")
        tab.open().switch_on()
        missed = alert(cut_off, "missed")
        alert(own, "newer")
        tab.wait_shown("newer")
        own.arguments += ["--join", peer]
        for title in ("after one restart", "after two"):
            own.kill()
            own.start().wait_ready()
            tab.wait_shown("missed")
            alert(own, title)
            titles = tab.wait_shown(title)
        assert titles == ["newer", "missed", "after one restart", "after two"]
        assert (tab.shown[1]["tag"], tab.shown[1]["timestamp"]) == (missed["digest"], missed["time_stamp"])
        assert tab.troubles == []


def test_a_forgotten_alert_stays_quiet_when_a_restarted_node_gets_it_back_late(page):
    peer = f"127.0.0.1:{free_port()}"
    with cluster() as nodes:
        own = nodes.add("--peer", peer, multicast=False).wait_ready()
        other = nodes.add("--join", peer, multicast=False).wait_ready()
        tab = AlertedTab(page, own.url)
        tab.change_arrivals("SEEN_MAX = 5000", "SEEN_MAX = 1")
        tab.open().switch_on()
        for title in ("forgotten", "remembered"):
            alert(other, title)
            tab.wait_shown(title)
        other.signal(signal.SIGSTOP)
        own.kill()
        own.start().wait_ready()
        alert(own, "alone")
        tab.wait_shown("alone")
        other.signal(signal.SIGCONT)
        nodes.wait_equal(3)
        alert(own, "last")
        assert tab.wait_shown("last") == ["forgotten", "remembered", "alone", "last"]
        assert tab.troubles == []


def test_alerts_go_on_after_the_clock_of_the_browser_is_set_back(page):
    with single() as node:
        tab = AlertedTab(page, node.url)
        tab.open().switch_on()
        page.evaluate("() => { const { now } = Date; Date.now = () => now() - 3_600_000; }")
        alert(node, "after the correction")
        assert tab.wait_shown("after the correction") == ["after the correction"]
        assert tab.troubles == []


def test_the_end_of_a_login_rings_but_logging_out_does_not(page, private):
    token = admin(private, "POST", "/v1/admin/tokens", name="pager", read=["alerts/"])["token"]
    tab = AlertedTab(page, private.url)
    page.goto(private.url)
    log_in(page, token)
    assert "Remember this device" in tab.switch_on()
    page.get_by_role("button", name="Log out").click()
    page.check("#sign-in-remember")
    log_in(page, token)
    tab.follows()
    assert tab.shown == []
    assert "Remember this device" not in tab.switch_on()
    admin(private, "DELETE", "/v1/admin/tokens/pager")
    expect(page.locator("#sign-in-why")).to_contain_text("revoked")
    assert tab.wait_shown("Alerts for alerts/ have stopped") == ["Alerts for alerts/ have stopped"]
    assert "revoked" in tab.shown[0]["body"]
    assert tab.troubles == []
