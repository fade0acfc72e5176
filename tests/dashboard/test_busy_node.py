"""The page beside a node that has no room for large answers."""

import pytest
from playwright.sync_api import expect

pytestmark = pytest.mark.heavy


def test_the_list_is_requested_again_after_a_refusal(demo, open_tab):
    demo.nodes[0].post("posted before the page", "busy/1")
    tab = open_tab(demo.nodes[0])
    tab.console_counts = False  # The browser reports each 503.
    refusal = {"code": "busy", "detail": "try again soon"}
    tab.page.route("**/v1/records?*", lambda route: route.fulfill(status=503, json=refusal), times=2)
    tab.page.reload()
    expect(tab.page.locator("#feed")).to_contain_text("posted before the page")
