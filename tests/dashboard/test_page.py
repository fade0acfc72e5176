"""Using the page: themes, keyboard, accessibility, widths and sign-in.

How the node serves the page is tested in tests/api/apps/dashboard/test_page.py.
"""

import pytest
from playwright.sync_api import Browser, expect

from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import OpenTab, single
from tests.dashboard.tab import Tab
from tests.processes import Cluster

pytestmark = pytest.mark.heavy

TABS_MAX = 40
"""How often to press Tab at most to reach an element."""


def test_the_theme_is_the_systems_until_one_is_chosen(demo: Cluster, open_tab: OpenTab) -> None:
    """The theme can be automatic, light or dark. The browser remembers the choice."""
    tab = open_tab(demo.nodes[0], scheme="dark")
    assert _lightness(tab) < 60
    tab.page.click("#theme")
    assert tab.page.inner_text("#theme") == "Theme: light"
    assert _lightness(tab) > 200
    tab.page.reload()
    assert _lightness(tab) > 200
    tab.page.click("#theme")
    assert tab.page.inner_text("#theme") == "Theme: dark"
    assert _lightness(tab) < 60


def _lightness(tab: Tab) -> int:
    colour: str = tab.page.evaluate("getComputedStyle(document.body).backgroundColor")
    return int(colour.removeprefix("rgb(").partition(",")[0])


def test_everything_can_be_done_with_the_keyboard_alone(demo: Cluster, open_tab: OpenTab) -> None:
    """Post a record, select a node, open the table and pause the list, with the keyboard only."""
    tab = open_tab(demo.nodes[0])
    keyboard = tab.page.keyboard
    _tab_to(tab, "#skip-side")
    keyboard.press("Enter")
    _tab_to(tab, "#post-raw")
    keyboard.type("typed")
    _tab_to(tab, "#post-id")
    keyboard.type("keys/1")
    keyboard.press("Enter")
    tab.wait_rows("keys/1", 1)
    tab.page.focus("#theme")
    _tab_to(tab, "#show-map")
    _tab_to(tab, "#map .node[aria-label^='birch: '][aria-label$=' up']")
    keyboard.press("Enter")
    expect(tab.page.locator("#card")).to_contain_text("Round trip")
    keyboard.press("Space")
    expect(tab.page.locator("#card")).to_be_hidden()
    tab.page.focus("#theme")
    _tab_to(tab, "#show-table")
    keyboard.press("Enter")
    expect(tab.page.locator("#nodes tbody tr")).to_have_count(3)
    _tab_to(tab, "#nodes th button")
    keyboard.press("Enter")
    expect(tab.page.locator("#nodes th").first).to_have_attribute("aria-sort", "descending")
    assert tab.page.locator("#nodes tbody td").first.inner_text() == "cedar"
    tab.page.locator(".skip").first.press("Enter")
    _tab_to(tab, "#feed-pause")
    keyboard.press("Space")
    expect(tab.page.locator("#feed-pause")).to_have_attribute("aria-pressed", "true")


def _tab_to(tab: Tab, selector: str) -> None:
    for _ in range(TABS_MAX):
        if tab.page.evaluate("selector => document.activeElement.matches(selector)", selector):
            return
        tab.page.keyboard.press("Tab")
    raise AssertionError(f"the Tab key does not reach {selector}")


def test_axe_finds_nothing_to_complain_of(demo: Cluster, open_tab: OpenTab) -> None:
    """The accessibility checker axe reports no problem in either theme, with all parts of the page open."""
    tab = open_tab(demo.nodes[0])
    tab.post('{"a": 1}', "axe/1")
    tab.wait_rows("axe/1", 1)
    tab.page.click("#map .node >> nth=1")
    tab.page.click("#post summary")
    assert violations(tab) == []
    tab.page.click("#theme")
    tab.page.click("#theme")
    assert _lightness(tab) < 60
    assert violations(tab) == []
    tab.page.click("#show-table")
    assert violations(tab) == []


@pytest.mark.parametrize("width", [320, 600, 1920])
def test_nothing_is_cut_off_at_any_width(demo: Cluster, open_tab: OpenTab, width: int) -> None:
    """The page is never wider than the window, from a narrow phone to a wide screen."""
    node = demo.nodes[0]
    node.post("w" * 3000, "wide/" + "w" * 200)
    tab = open_tab(node, width=width)
    tab.wait_rows("wide/", 1)
    assert tab.page.evaluate("document.documentElement.scrollWidth") <= width


def test_a_refusal_is_shown_in_the_words_of_the_api(demo: Cluster, open_tab: OpenTab) -> None:
    """A text does not replace a file. An empty text is not even sent."""
    node = demo.nodes[0]
    tab = open_tab(node)
    tab.refusals = True
    assert tab.post("") == "Type a text to post."
    assert node.ask("PUT", "/v1/files/words/1", "one").status == 201
    assert tab.post("two", "words/1") == node.ask("PUT", "/v1/series/words/1", "two").json()["detail"]


def test_the_page_asks_for_credentials_when_the_node_needs_them(open_tab: OpenTab) -> None:
    """The page asks for credentials until they are right, then posts.

    It does not ask again for the next post.
    """
    with single("--write-token", "sesame") as node:
        tab = open_tab(node)
        tab.refusals = True
        tab.open_form()
        tab.page.fill("#post-raw", "let me in")
        tab.page.click("#post-send")
        # an HTTP header cannot contain the first one
        for secret in ("s\N{EURO SIGN}same", "wrong", "sesame"):
            expect(tab.page.locator("#sign-in")).to_be_visible()
            tab.page.fill("#sign-in-secret", secret)
            tab.page.press("#sign-in-secret", "Enter")
            if secret != "sesame":
                expect(tab.page.locator("#sign-in-why")).to_have_text("The user, password or token is wrong.")
        expect(tab.page.locator("#post-result")).to_contain_text("1/1 node")
        assert node.records == 1
        assert tab.post("again").startswith("1/1 node in ")
        assert node.records == 2
        assert set(tab.page.evaluate("Object.keys(localStorage)")) <= {"dayfly.read"}
        assert tab.page.evaluate("document.cookie") == ""
        tab.close()


def test_credentials_for_reading_are_not_enough_to_post(browser: Browser) -> None:
    with single("--write-token", "sesame", "--read-token", "peep") as node:
        tab = Tab(page := browser.new_page(), node.url)
        page.goto(node.url)
        page.fill("#sign-in-secret", "peep")
        page.press("#sign-in-secret", "Enter")
        tab.follows()
        expect(page.locator("#posting")).to_be_hidden()
        page.get_by_role("button", name="Log out").click()
        page.fill("#sign-in-secret", "sesame")
        page.press("#sign-in-secret", "Enter")
        tab.follows()
        assert tab.post("let me in").startswith("1/1 node")
        tab.close()
