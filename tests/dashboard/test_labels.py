"""Titles, priorities and tags in the list of records, and the button that retracts a text."""

import json

import pytest
from playwright.sync_api import expect

from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import OpenTab, single
from tests.dashboard.tab import Tab
from tests.processes import Cluster, NodeProcess

pytestmark = pytest.mark.heavy


def post(node: NodeProcess, id: str, **attributes: str) -> None:
    body = json.dumps({"id": id, "raw": f"text of {id}", "attributes": attributes})
    assert node.ask("POST", "/v1/records", body, content_type="application/json").status == 201


def test_a_row_shows_title_priority_and_tags(demo: Cluster, open_tab: OpenTab) -> None:
    """Records with attributes show them above the text. Only web addresses become links, because a link such
    as `javascript:` would run in the page.
    """
    tab = open_tab(demo.nodes[0])
    post(
        demo.nodes[1],
        "label/1",
        title="Hatch",
        priority="high",
        tags="garage, night",
        click="https://example.org/",
    )
    post(demo.nodes[1], "label/2", title="Trap", priority="default", click="javascript:alert(1)")
    post(demo.nodes[1], "label/3")
    tab.wait_rows("label/", 3)
    for sent, name in {"urgent": "max", "HIGH": "high", "5": "max", "asap": "asap"}.items():
        post(demo.nodes[1], f"level/{sent}", priority=sent)
        badge = tab.row(f"level/{sent}").locator(f".priority[data-priority={name}]")
        expect(badge).to_have_text(name)
    assert tab.row("label/1").locator(".label > *").all_inner_texts() == ["high", "Hatch", "garage", "night"]
    link = tab.row("label/1").locator(".label a")
    assert (link.get_attribute("href"), link.get_attribute("rel")) == ("https://example.org/", "noopener")
    assert tab.row("label/2").locator(".label > *").all_inner_texts() == ["Trap"]
    assert tab.row("label/2").locator("a:visible").count() == 0
    expect(tab.row("label/3").locator(".label")).to_be_hidden()
    tab.page.fill("#feed-search", "hatch")
    expect(tab.page.locator(".row:visible")).to_have_count(1)


def test_a_text_is_taken_back_after_one_question(demo: Cluster, open_tab: OpenTab) -> None:
    """The page asks once and then acts at once. The row disappears on the pages of all nodes.

    Everything works with the keyboard.
    """
    tab, other = open_tab(demo.nodes[0]), open_tab(demo.nodes[1])
    for id in ("back/1", "back/2"):
        post(demo.nodes[2], id)
        tab.wait_rows(id, 1)
    other.wait_rows("back/", 2)
    button = tab.page.get_by_role("button", name="Retract back/1")
    button.press("Enter")
    dialog = tab.page.get_by_role("dialog", name="Retract this text?")
    expect(dialog).to_contain_text("back/1")
    expect(dialog).to_contain_text("Whoever has read it still has it")
    assert violations(tab) == []
    tab.page.keyboard.press("Escape")
    expect(dialog).to_be_hidden()
    assert demo.nodes[0].ask("GET", "/v1/records/back%2F1").status == 200
    button.press("Enter")
    dialog.get_by_role("button", name="Retract").press("Enter")
    expect(tab.page.locator("#feed-result")).to_contain_text("Retracted on 3/3 nodes")
    for each in (tab, other):
        each.wait_rows("back/1", 0)
        each.wait_rows("back/2", 1)
    assert tab.page.evaluate("document.activeElement.id") == "feed-body"
    assert violations(tab) == []


def test_a_page_on_another_machine_says_why_it_cannot_take_back(open_tab: OpenTab) -> None:
    """Without a password for posting, only the node's own machine may do this. The page shows the node's
    words, with the setting that allows it.
    """
    with single() as node:
        post(node, "stays")
        tab: Tab = open_tab(node)
        tab.refusals = True
        tab.page.set_extra_http_headers({"x-forwarded-for": "10.0.0.9"})
        tab.page.get_by_role("button", name="Retract stays").click()
        tab.page.locator("#retract").get_by_role("button", name="Retract").click()
        expect(tab.page.locator("#feed-result")).to_contain_text("--open-retract")
        tab.wait_rows("stays", 1)
        tab.close()


def test_taking_back_needs_the_same_credentials_as_posting(open_tab: OpenTab) -> None:
    """If the node has a password, the page asks for it, as for a post."""
    with single("--write-token", "sesame") as node:
        body = json.dumps({"id": "guarded", "raw": "x"})
        node.ask("POST", "/v1/records", body, content_type="application/json", authorization="Bearer sesame")
        tab = open_tab(node)
        tab.refusals = True
        tab.page.get_by_role("button", name="Retract guarded").click()
        tab.page.locator("#retract").get_by_role("button", name="Retract").click()
        tab.page.fill("#sign-in-secret", "sesame")
        tab.page.press("#sign-in-secret", "Enter")
        tab.wait_rows("guarded", 0)
        tab.close()
