"""The dashboard shows what happens in the cluster while it happens."""

import re
import signal
import time
from functools import partial

import pytest
from playwright.sync_api import Browser, Route, expect

from tests.dashboard.conftest import OpenTab, single
from tests.dashboard.tab import FOLLOWS_MS, Tab
from tests.processes import Cluster, cluster


@pytest.mark.heavy
def test_a_post_from_one_page_is_seen_on_the_page_of_the_third_node(demo: Cluster, open_tab: OpenTab) -> None:
    """Post on the page of the first node.

    The third page shows the record, its origin, and how long it took.
    """
    first, third = open_tab(demo.nodes[0]), open_tab(demo.nodes[2])
    assert re.fullmatch(r"3/3 nodes in \d+ ms", first.post("hello from a page", "seen/everywhere"))
    expect(first.page.locator("#propagation-summary")).to_contain_text("p99")
    expect(first.page.locator("#propagation-rows li")).to_contain_text("3/3")
    dots = first.page.locator("#propagation-rows .track i")
    named = [str(dots.nth(n).get_attribute("title")).partition(": ")[0] for n in range(dots.count())]
    assert (named[0], sorted(named[1:])) == ("this node", ["birch", "cedar"])
    third.wait_rows("seen/everywhere", 1)
    first.wait_rows("seen/everywhere", 1)
    assert third.row("seen/everywhere").locator(".payload").inner_text() == "hello from a page"
    assert first.row("seen/everywhere").locator(".whence").inner_text().startswith("posted here")
    whence = third.row("seen/everywhere").locator(".whence").inner_text()
    assert whence.startswith("from amber · arrived after ")
    assert "left" in third.row("seen/everywhere").locator(".left").inner_text()
    expect(third.page.locator("#health-words")).to_contain_text("3 nodes")
    expect(third.page.locator("#fact-peers")).to_have_text("2/2")
    expect(third.page.locator("#fact-links")).to_have_text("not encrypted")


@pytest.mark.heavy
def test_a_page_goes_on_after_its_node_came_back_without_loss_or_doubles(
    demo: Cluster, open_tab: OpenTab
) -> None:
    """The node is killed and restarted.

    Records from before, during and after the break are shown once each.
    """
    node, other = demo.nodes[2], demo.nodes[0]
    tab, onlooker = open_tab(node), open_tab(other)
    tab.node_goes = True
    tab.page.evaluate("window.notReloaded = true")
    other.post("before", "again/1")
    tab.wait_rows("again/", 1)
    node.kill()
    expect(tab.page.locator("#health-words")).to_contain_text("No connection")
    map_node = onlooker.page.locator("#map .node", has_text="cedar")
    expect(map_node).to_have_attribute("aria-label", re.compile(r"^cedar: lost, .*cannot be reached$"))
    other.post("meanwhile", "again/2")
    node.start().wait_ready()
    tab.wait_rows("again/", 2)
    other.post("after", "again/3")
    tab.wait_rows("again/", 3)
    for number in (1, 2, 3):
        tab.wait_rows(f"again/{number}", 1)
    # The page loads its list again when it learns that the node is ready, which may be just now.
    tab.page.wait_for_function(
        """count => {
            const ids = [...document.querySelectorAll(".row .id")].map(id => id.textContent);
            return ids.length === count && new Set(ids).size === count;
        }""",
        arg=len(node.listing()),
    )
    assert tab.page.evaluate("window.notReloaded") is True
    expect(map_node).to_have_attribute("aria-label", re.compile(r"^cedar: .*, up$"))
    onlooker.page.wait_for_function("() => document.getElementById('health').dataset.state === 'up'")


@pytest.mark.heavy
def test_a_page_shows_what_its_node_copies_after_the_page_has_opened(browser: Browser) -> None:
    with cluster("--join-timeout", "5m") as nodes, browser.new_page() as page:
        peer = nodes.add(multicast=False).wait_ready()
        peer.post("older than the page", "copied/1")
        address = peer.get("/v1/node")["peer"]
        peer.signal(signal.SIGSTOP)
        node = nodes.add("--join", address, multicast=False)
        node.wait_logged("node up")
        tab = Tab(page, node.url)
        with (
            page.expect_response(re.compile(r"/v1/records\?")),
            page.expect_response(re.compile("/v1/topics")),
        ):
            page.goto(node.url)
        peer.signal(signal.SIGCONT)
        tab.wait_rows("copied/", 1)
        expect(page.locator("#topics-list")).to_contain_text("copied")
        assert tab.troubles == []


@pytest.mark.heavy
def test_late_timers_break_no_connection_and_a_silent_node_does(browser: Browser) -> None:
    """Browsers delay timers in background tabs and on sleeping laptops.

    The page must not take this for a silent node. It reconnects only if it has asked the node and got no
    answer.
    """
    with single() as node:
        page = browser.new_page()
        sockets: list[str] = []
        page.on("websocket", lambda socket: sockets.append(socket.url))
        page.clock.install()
        tab = Tab(page, node.url).open()
        for number in range(3):
            page.clock.fast_forward(60_000)
            node.post("x", f"late/{number}")
            tab.wait_rows(f"late/{number}", 1)
        assert len(sockets) == 1
        node.signal(signal.SIGSTOP)
        for _ in range(2):
            page.clock.fast_forward(20_000)  # the page has sent a question, and the node has not answered
        expect(page.locator("#health-words")).to_contain_text("No connection")
        node.signal(signal.SIGCONT)
        tab.close()


@pytest.mark.heavy
def test_a_slow_first_response_does_not_hide_how_long_a_record_took(browser: Browser, demo: Cluster) -> None:
    """A request that is slow on its way to the node makes the node's clock seem ahead."""

    def delay(route: Route) -> None:
        time.sleep(1.5)
        route.continue_()

    with browser.new_page() as page:
        page.route("**/v1/node", delay, times=1)
        tab = Tab(page, demo.nodes[2].url).open()
        demo.nodes[0].post("text", "after/slow")
        expect(tab.row("after/slow").locator(".whence")).to_contain_text("arrived after")


@pytest.mark.heavy
def test_a_record_goes_from_the_page_when_its_life_is_over(open_tab: OpenTab) -> None:
    """A record that lives ten seconds appears and disappears.

    The page then says that there are no records.
    """
    with single("--ttl", "10s") as node:
        tab = open_tab(node)
        node.post("short", "short")
        tab.wait_rows("short", 1)
        expect(tab.row("short")).to_have_count(0, timeout=10_000 + FOLLOWS_MS)
        expect(tab.page.locator("#feed-empty")).to_be_visible()
        tab.close()


@pytest.mark.heavy
def test_new_records_do_not_move_a_paused_list(demo: Cluster, open_tab: OpenTab) -> None:
    """While the list is paused or scrolled down, it does not move.

    It counts new records, and one click shows them.
    """
    node = demo.nodes[0]
    tab = open_tab(node)
    node.post_batch([f"line {n}" for n in range(60)], "many/")
    tab.wait_rows("many/", 60)
    tab.page.click("#feed-pause")
    node.post("x", "later/1")
    expect(tab.page.locator("#feed-new")).to_have_text("1 new")
    tab.page.click("#feed-pause")
    tab.wait_rows("later/1", 1)
    tab.page.evaluate("document.getElementById('feed-body').scrollTop = 800")
    tab.page.wait_for_function("() => document.getElementById('feed-body').scrollTop === 800")
    tab.page.evaluate("() => new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))")
    node.post("x", "later/2")
    expect(tab.page.locator("#feed-new")).to_have_text("1 new")
    assert tab.page.evaluate("document.getElementById('feed-body').scrollTop") == 800
    tab.page.click("#feed-new")
    tab.wait_rows("later/2", 1)
    assert tab.page.evaluate("document.getElementById('feed-body').scrollTop") == 0


@pytest.mark.heavy
def test_records_are_found_by_id_prefix_and_by_text(demo: Cluster, open_tab: OpenTab) -> None:
    """The node finds records by the start of the id, and by a text. New records must match too.

    Texts can be shown as plain text, JSON or bytes.
    """
    node = demo.nodes[1]
    tab = open_tab(node)
    node.post('{"door":"open","n":[1.0,{}]}', "find/door")
    node.post("a window", "find/window")
    node.post("other", "lost/other")
    tab.page.fill("#feed-prefix", "find/")
    expect(tab.page.locator("#feed-count")).to_have_text("2 shown")
    node.post("a chimney", "find/chimney")
    tab.wait_rows("find/chimney", 1)
    tab.page.fill("#feed-search", "OPEN")
    expect(tab.page.locator("#feed-count")).to_have_text("1 shown")
    payload = partial(tab.row("find/door").locator(".payload").inner_text)
    assert payload() == '{"door":"open","n":[1.0,{}]}'
    tab.page.select_option("#feed-format", "json")
    assert payload() == '{\n  "door": "open",\n  "n": [\n    1.0,\n    {}\n  ]\n}'
    tab.page.select_option("#feed-format", "hex")
    assert payload().startswith("000000  7b 22 64 6f 6f 72")
    assert tab.row("lost/other").count() == 0
