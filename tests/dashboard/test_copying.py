"""The page of a node that is still copying the records of its peers."""

import pytest
from playwright.sync_api import expect

from tests.system.copying import copying_pair

pytestmark = pytest.mark.heavy


def test_the_page_shows_what_the_node_has_so_far(browser):
    with copying_pair() as (peer, node), browser.new_page() as page:
        refused = []
        page.on("response", lambda response: response.status >= 400 and refused.append(response.url))
        for value in ("20", "21"):
            peer.ask("PUT", "/v1/series/home/temp", value)
        page.goto(node.url)
        expect(page.locator("#feed")).to_contain_text("disk full")
        expect(page.locator("#topics-list")).to_contain_text("alerts")
        page.locator("#values").scroll_into_view_if_needed()
        expect(page.locator('#values [data-name="home/temp"] .plot')).to_be_visible()
        page.click("#values li")
        expect(page.locator("#history")).to_contain_text("still loading records")
        # Only that dialog insists on the whole history.
        refused = [url for url in refused if "home%2Ftemp" not in url]
        assert refused == []
