"""The line at the top of the page, in the tab's title and in its icon."""

import re

import pytest
from playwright.sync_api import expect

from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import single
from tests.dayfly.commands import dayfly

pytestmark = pytest.mark.heavy


def test_the_page_says_what_the_command_says_and_nothing_fine_without_its_node(open_tab):
    with single("--name", "pi") as node:
        tab = open_tab(node, width=390)
        page, icons = tab.page, set()

        def says(words):
            expect(page.locator("#line")).to_have_text(re.compile(f"^{words}"))
            expect(page).to_have_title(f"{page.inner_text('#line')} · pi · Dayfly".strip())
            icons.add(page.get_attribute("#icon", "href"))

        def agrees(words, code):
            says(words)
            told = dayfly("status", "--json", "--node", node.url)
            assert (told.lines[0]["summary"], told.code) == (page.text_content("#line-words"), code)

        page.evaluate("document.hasFocus = () => true")  # otherwise the title also counts records
        says("One node, no peers")
        page.click("#steps summary")
        expect(page.locator("#steps")).to_contain_text("dayfly invite", use_inner_text=True)
        for name in ("backup", "renew"):
            node.ask("PUT", f"/v1/series/jobs/{name}?in=26h&back=back", "no report")
        agrees("All fine: 2 checks", 0)
        expect(page.locator("#steps:visible, #checks:visible")).to_have_count(0)

        node.ask("POST", "/v1/ping/jobs/backup/fail", "the disk is gone")
        agrees("1 failed", 1)
        expect(page.locator("#checks li[data-state]:visible")).to_have_text([re.compile("jobs/backup")])
        assert page.locator("#checks").bounding_box()["y"] < page.locator("#feed").bounding_box()["y"]
        assert violations(tab) == []

        node.ask("PUT", "/v1/pauses/jobs/backup?for=1h")
        agrees("All fine: 2 checks", 0)
        expect(page.locator("#line")).to_contain_text("(1 paused)")
        tab.node_goes = True
        node.kill()
        says("Unknown")
        assert len(icons) == 4
        tab.close()


def test_an_error_is_named_and_only_a_gateway_without_its_node_counts_as_silence(open_tab):
    with single("--name", "pi") as node:
        tab = open_tab(node, width=1366)
        page, tab.console_counts, answer = tab.page, False, {}
        expect(page.locator("#line")).to_have_text("One node, no peers")
        page.route("**/v1/status", lambda route: route.fulfill(**answer) if answer else route.fallback())
        for status, problem, words in (
            (401, {"detail": "log in"}, "the node wants a login (401)"),
            (403, {"detail": "<b>no</b>"}, "this login may not read the status (403)"),
            (502, None, "no connection"),
            (429, None, "too many requests (429)"),
            (503, {"detail": "overloaded"}, "the request failed (503)"),
        ):
            answer = {"status": status} | ({"json": problem} if problem else {"body": "<html>"})
            expect(page.locator("#line")).to_have_text(f"Unknown: {words}")
            expect(page.locator("#warnings")).to_have_text(f"Warning: {problem['detail']}" if problem else "")
            assert ("does not answer" in page.text_content("#elsewhere")) == (status == 502)
        answer = {}
        expect(page.locator("#line")).to_have_text("One node, no peers")
        assert page.text_content("#warnings") == ""
        tab.close()


def test_a_full_store_is_told_once(open_tab):
    with single("--name", "pi", "--records-max", "1") as node:
        tab = open_tab(node, width=1366)
        node.post("x")
        expect(tab.page.locator("#line")).to_have_text("pi refuses posts")
        expect(tab.page.locator("#warnings")).to_contain_text("the store is full")
        expect(tab.page.locator("#health-words")).to_contain_text("Connected")
        assert tab.page.text_content("#trouble") == ""
        tab.close()


def test_a_node_that_is_behind_says_so_and_no_topic_is_cut_in_half(open_tab):
    def behind(route):
        answer = route.fetch()
        health = answer.headers["dayfly-health"].replace("ok", "behind")
        route.fulfill(response=answer, headers=answer.headers | {"dayfly-health": health})

    with single() as node:
        for number in range(12):
            node.post("x", f"topic-{number}/1")
        tab = open_tab(node)
        page, chips = tab.page, tab.page.locator("#topics a")
        expect(chips).to_have_count(13)
        panel, boxes = page.locator("#topics").bounding_box(), [chip.bounding_box() for chip in chips.all()]
        edge = panel["y"] + panel["height"]
        assert [box for box in boxes if box["y"] < edge < box["y"] + box["height"]] == []

        page.route("**/v1/node", behind)
        expect(page.locator("#trouble")).to_contain_text("may be outdated")
        page.unroute_all(behavior="wait")
        expect(page.locator("#trouble")).to_be_empty()
        tab.close()
