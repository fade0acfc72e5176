"""Browsing the records: topics, the search, addresses, and rows that can be read."""

import json
import subprocess

import pytest
from playwright.sync_api import expect

from tests.api.apps.dashboard.sample_searches import FINDS, FINDS_NOTHING, post_samples
from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import single

pytestmark = pytest.mark.heavy


@pytest.fixture(scope="module", name="node")
def served(browser):
    with single() as node:
        post_samples(node)
        yield node


def test_a_text_goes_into_the_open_topic(node, open_tab):
    tab = open_tab(node).open("/notes")
    for count, id in enumerate(("", "notes/", "notes/", "milk"), 1):
        tab.post(f"text {count}", id)
        tab.wait_rows("notes/", count)
    tab.wait_rows("notes/milk", 1)
    expect(tab.page.locator("#post-target")).to_have_text("Goes into the topic “notes”.")
    expect(tab.page.locator("#post-cli")).to_contain_text("--prefix notes/")
    subprocess.run(["bash", "-c", tab.page.text_content("#post-curl")], check=True, capture_output=True)
    tab.wait_rows("notes/", 5)


def test_what_a_row_shows_is_found_and_marked(node, open_tab):
    tab = open_tab(node).open("/find")
    page = tab.page
    for phrase, id in FINDS.items():
        page.fill("#feed-search", phrase)
        page.keyboard.press("Enter")
        expect(page.locator(".row .id")).to_have_text([id.replace("x1", "door")])
        expect(page.locator(".row mark").first).to_be_in_viewport()
    expect(page.locator(".row mark")).to_have_text("<img src=x onerror=alert(1)>")
    assert page.locator("img").count() == 0
    assert violations(tab) == []


def test_new_records_are_searched_by_the_rule_of_the_node(node, open_tab):
    script = """async ([phrases, records]) => {
      const { Search } = await import('/static/search.js');
      return phrases.map(phrase => records.filter(r => new Search(phrase).excerpt(r)).map(r => r.id));
    }"""
    records = node.get("/v1/records?prefix=find/")["records"]
    found = open_tab(node).page.evaluate(script, [[*FINDS, *FINDS_NOTHING], records])
    assert found == [[id] for id in FINDS.values()] + [[] for _ in FINDS_NOTHING]


def test_a_list_that_could_not_load_says_so_and_tries_again(node, open_tab):
    tab = open_tab(node)
    tab.console_counts = False  # The browser reports each failed request.
    tab.page.route("**/v1/records?*", lambda route: route.abort())
    tab.page.fill("#feed-prefix", "find/json")
    expect(tab.page.locator("#feed-end")).to_contain_text("did not answer")
    expect(tab.page.locator("#feed-empty")).to_be_hidden()
    tab.page.unroute("**/v1/records?*")
    expect(tab.page.locator(".row .id")).to_have_text(["find/json"])
    expect(tab.page.locator("#feed-end")).to_be_hidden()


def test_each_view_outlives_a_reload_and_back_returns_to_the_last(node, open_tab):
    node.ask("PUT", "/v1/checks/jobs/a?in=1h", "")
    page = open_tab(node).page
    page.locator("#topics").get_by_role("link", name="find").click()
    for typed in ("op", "open"):
        page.fill("#feed-search", typed)
        expect(page).to_have_url(f"{node.url}/?prefix=find%2F&search={typed}")
    for name, dialog, text in (("find/door", "#history", "open"), ("jobs/a", "#runs", "has not run yet")):
        page.get_by_role("link", name=name).click()
        expect(page.locator(dialog)).to_contain_text(text)
        page.reload()
        expect(page.locator(dialog)).to_contain_text(text)
        page.go_back()
        expect(page.locator(dialog)).to_be_hidden()
        expect(page.locator(".row mark")).to_have_text(["open"])
    page.go_back()
    expect(page.locator("#feed-search")).to_have_value("")
    expect(page.locator("#feed-title")).to_have_text("find")
    page.go_back()
    expect(page.locator("#feed-title")).to_have_text("All records")


def test_a_folded_row_shows_short_json_whole_and_crlf_as_a_line_break(node, open_tab):
    raw = json.dumps({f"field{n}": n for n in range(9)})
    node.post(raw, "read/json")
    node.post("one\r\ntwo", "read/windows")
    tab = open_tab(node).open("/read")
    tab.wait_rows("read/", 2)
    assert tab.page.locator(".row .payload").all_text_contents() == ["one\ntwo", raw]
    tab.page.get_by_role("button", name="Indent").click()
    assert tab.row("read/json").locator(".payload").text_content() == json.dumps(json.loads(raw), indent=2)


def test_the_list_stands_still_while_text_is_selected(node, open_tab):
    node.post("select me", "still/1")
    tab = open_tab(node).open("/still")
    page, text = tab.page, tab.row("still/1").locator(".payload")
    text.hover(position={"x": 1, "y": 10})
    page.mouse.down()
    node.post("during the press", "still/2")
    expect(page.locator("#feed-new")).to_have_text("1 new")
    text.hover(position={"x": 120, "y": 10})
    page.mouse.up()
    node.post("during the selection", "still/3")
    expect(page.locator("#feed-new")).to_have_text("2 new")
    assert page.evaluate("String(getSelection())") == "select me"
    page.click("#feed-new")
    tab.wait_rows("still/", 3)
