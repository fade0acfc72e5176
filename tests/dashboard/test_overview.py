"""The panels of checks, machines, destinations and scheduled messages."""

import re
import signal
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from cluster.keys.cluster_key import ClusterKey
from dayfly.client import Client
from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import single
from tests.dashboard.login import admin, log_in
from tests.dashboard.tab import Tab

pytestmark = pytest.mark.heavy

HOSTILE = "a/<img src=x onerror=window.owned=1> 100%?#"


def report(node, name, query=""):
    answer = node.ask("PUT", f"/v1/series/{quote(name)}?in=26h&back=back&{query}", "no report")
    assert answer.status == 201, answer.body


def test_a_check_is_paused_resumed_and_ended_by_keyboard(open_tab):
    with single() as node:
        for name in (*(f"jobs/{n:02}" for n in range(16)), HOSTILE):
            report(node, name)
        report(node, "z/pump")
        report(node, "z/pump", f"failure={quote(HOSTILE)}")
        tab = open_tab(node, width=1366)
        page, keys = tab.page, tab.page.keyboard
        rows, dialog = page.locator("#checks li"), page.locator("#check-action")
        pump = rows.filter(has_text="z/pump")
        expect(rows.locator(".name")).to_have_text(["z/pump", HOSTILE, *(f"jobs/{n:02}" for n in range(13))])
        expect(pump.locator(".about")).to_contain_text(re.compile("^every 26 h · last report .* · due"))
        expect(pump.get_by_role("img")).to_have_accessible_name("Last results, oldest first: ok, failed")
        assert page.locator("#checks img").count() == 0

        page.get_by_role("button", name="Pause z/pump").press("Enter")
        assert violations(tab) == []
        for key in ("ArrowDown", "Tab", "Tab", "Enter"):
            keys.press(key)
        # The row is now the last of 18, but stays because it has the focus.
        expect(page.get_by_role("button", name="Resume z/pump")).to_be_focused()
        (pause,) = node.get("/v1/pauses")["pauses"]
        assert pause["until"] - pause["since"] == 4 * 3600_000
        keys.press("Enter")
        expect(rows.first.locator(".state")).to_have_text("failed")
        expect(page.get_by_role("button", name="Pause z/pump")).to_be_focused()

        tab.refusals = True
        node.ask("PUT", "/v1/pauses/z/?for=1h")
        expect(page.get_by_role("button", name="Resume z/pump")).to_be_focused()
        keys.press("Enter")
        expect(dialog).to_contain_text(re.compile("Refused: .*by the pause of 'z/'"))
        keys.press("Enter")

        end = page.get_by_role("button", name=f"End {HOSTILE}")
        end.press("Enter")
        keys.press("Enter")  # The focus starts on "Cancel".
        expect(dialog).to_be_hidden()
        assert len(node.get("/v1/status")["checks"]) == 18
        for key in ("Enter", "Tab", "Enter"):
            keys.press(key)
        expect(end).to_have_count(0)
        expect(page.locator("#checks")).to_be_focused()
        page.get_by_role("button", name="Show all 17").press("Enter")
        expect(rows).to_have_count(17)

        page.route("**/v1/pauses/**", lambda route: route.fulfill(json={"unconfirmed": ["nas"]}))
        page.get_by_role("button", name="Resume z/pump").press("Enter")
        expect(dialog).to_contain_text("not confirmed by nas")
        tab.close()


def test_13_checks_fit_a_laptop_and_a_click_shows_the_runs(open_tab):
    with single() as node:
        for n in range(12):
            assert node.ask("PUT", f"/v1/checks/jobs/{n:02}?in=26h", "").status == 201
        report(node, HOSTILE, "keep_output=1&took=90s")
        report(node, HOSTILE, f"keep_output=1&took=3s&exit=2&failure={quote(HOSTILE)}")
        tab = open_tab(node, width=1366)
        page = tab.page
        page.set_viewport_size({"width": 1366, "height": 768})
        rows, dialog = page.locator("#checks li"), page.locator("#runs")
        expect(rows).to_have_count(13)
        expect(rows.last).to_be_in_viewport(ratio=0.99)
        expect(rows.last).to_contain_text("has not run yet")

        rows.first.locator(".about").click()
        expect(dialog.locator("pre")).to_have_text(HOSTILE)
        expect(dialog.locator("dd").nth(2)).to_contain_text("took 1 min 30 s")
        expect(dialog.locator("tbody tr").first).to_contain_text("failed: exit code 2")
        expect(dialog.get_by_role("img")).to_have_accessible_name("3.0 s to 1 min 30 s")
        assert dialog.locator("img").count() == 0
        assert violations(tab) == []
        page.keyboard.press("Escape")
        page.get_by_role("link", name="jobs/03").press("Enter")
        expect(dialog).to_contain_text("has not run yet")
        tab.close()


def test_a_check_shows_its_hosts_a_late_period_and_an_open_run(open_tab):
    with single() as node:
        assert node.ask("PUT", "/v1/checks/jobs/a?in=10s", "").status == 201
        tab = open_tab(node)
        row, dialog = tab.page.locator("#checks li"), tab.page.locator("#runs")
        expect(row.locator(".state")).to_contain_text("late", timeout=30_000)
        for host in ("web", "db", "web"):
            node.ask("PUT", "/v1/series/jobs/a?in=1h&back=b&took=1s", "x", x_dayfly_host=host)
        node.ask("PUT", "/v1/ping/jobs/a/start", "", x_dayfly_host="db")
        expect(row).to_contain_text("db and web take turns")
        expect(row.get_by_role("img", name="late, ok, ok, ok")).to_be_visible()
        row.locator(".about").click()
        expect(dialog.locator("tbody tr")).to_contain_text(["web", "db", "web", "late from"])
        expect(dialog).to_contain_text("on db, and has not ended")
        expect(dialog.locator(".times .late")).to_be_visible()
        assert violations(tab) == []
        tab.close()


def test_a_waiting_message_without_a_name_begins_with_its_text(open_tab):
    with single() as node:
        generated = Client(node.url).schedule(HOSTILE, delay="1d").name
        message = node.ask("POST", "/home?in=2d", "water the plants").json()
        node.ask("PUT", "/v1/series/home/twelveletter?in=3d", "put out the bins")
        tab = open_tab(node, width=1366)
        rows = tab.page.locator("#later li")
        expect(rows.locator(".name")).to_have_text([HOSTILE, "water the plants", "home/twelveletter"])
        expect(rows.locator(".about")).to_have_text([generated, f"home/{message['id']}", ""])
        expect(rows.locator(".text")).to_have_text(["", "", "put out the bins"])
        tab.close()


def test_nothing_is_up_without_an_answer(open_tab):
    with single() as node:
        report(node, "jobs/good")
        report(node, "jobs/bad", "failure=broke")
        node.ask("PUT", "/v1/series/notes/later?in=3d", HOSTILE)
        tab = open_tab(node, width=1366)
        states = tab.page.locator("#checks .state, #machines .state, #later .state")
        known = ["failed", "up", re.compile("^up"), re.compile("^will be posted in")]
        expect(states).to_have_text(known)
        expect(tab.page.locator("#later .text")).to_have_text(HOSTILE)

        # A frozen node closes no socket, so the page is still connected.
        tab.node_goes = True
        node.signal(signal.SIGSTOP)
        try:
            expect(states).to_have_text(["was failed", "unknown", "unknown", "unknown"])
        finally:
            node.signal(signal.SIGCONT)
        expect(states).to_have_text(known)
        tab.close()


def test_only_names_that_the_token_may_retract_have_buttons(browser, tmp_path):
    key = tmp_path / "key"
    key.touch(0o600)
    key.write_text(ClusterKey(b"k" * 32).line)
    with single("--private", "--key-file", str(key)) as node, browser.new_context() as context:
        for name in ("a/mine", "b/theirs"):
            admin(node, "PUT", f"/v1/series/{name}?in=26h&back=back", any="text")
        token = admin(node, "POST", "/v1/admin/tokens", name="some", read=["a/", "b/"], retract=["a/"])
        tab = Tab(context.new_page(), node.url)
        tab.page.goto(node.url)
        log_in(tab.page, token["token"])
        rows = tab.page.locator("#checks li")
        expect(rows).to_have_count(2)
        assert [row.get_by_role("button").count() for row in rows.all()] == [2, 0]
        assert tab.troubles == []
