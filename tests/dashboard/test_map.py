"""The map of nodes: a ring for up to 32 nodes, a grid for more, and a moving dot for each new record."""

import re
import shlex
import signal
import subprocess
from typing import Any

import msgspec
import pytest
from playwright.sync_api import expect

from tests.dashboard.conftest import OpenTab, single
from tests.dashboard.tab import Tab
from tests.hostile.insider import Insider
from tests.hub import start_hub
from tests.processes import Cluster, cluster, free_port

pytestmark = pytest.mark.heavy

DRAW = """
async ([count, state]) => {
    const { Map } = await import("/static/map.js");
    const svg = document.createElementNS("http://www.w3.org/2000/svg", "svg");
    const nodes = Array.from({ length: count }, (_, n) =>
        ({ key: String(n), id: String(n), name: `node ${n}`, state: n ? state : "self" }));
    new Map(svg, () => {}).show(nodes, null);
    const [ring, links, , marks] = svg.children;
    const places = new Set([...marks.children].map(mark => mark.getAttribute("transform")));
    const states = [...marks.children].map(mark => mark.getAttribute("aria-label"));
    return [ring.children.length, links.children.length, places.size, states.at(-1)];
}
"""

COUNT_PULSES = """
window.pulses = 0;
new MutationObserver(changes => { for (const change of changes) pulses += change.addedNodes.length; })
    .observe(document.querySelector("#map .pulses"), { childList: true });
"""


def _draw(tab: Tab, count: int, state: str) -> Any:
    return tab.page.evaluate(DRAW, [count, state])


def test_up_to_32_nodes_stand_in_a_ring_and_more_in_a_grid(demo: Cluster, open_tab: OpenTab) -> None:
    """Each node has its own place, linked nodes have a line, and the state is also given in words."""
    tab = open_tab(demo.nodes[0])
    assert _draw(tab, 1, "up") == [0, 0, 1, "node 0: this node"]
    assert _draw(tab, 32, "up") == [1, 31, 32, "node 31: up"]
    assert _draw(tab, 33, "up") == [0, 0, 33, "node 32: up"]
    assert _draw(tab, 200, "member") == [0, 0, 200, "node 199: up, not connected to this node"]
    assert _draw(tab, 5, "lost") == [1, 0, 5, "node 4: lost, cannot be reached"]


def test_a_node_that_is_stopped_is_no_fault_and_comes_back(demo: Cluster, open_tab: OpenTab) -> None:
    tab, node = open_tab(demo.nodes[0]), demo.nodes[1]
    mark = tab.page.locator("#map .node", has_text="birch")
    expect(mark).to_have_attribute("aria-label", re.compile(r"^birch: .*, up$"))
    node.signal(signal.SIGTERM)
    expect(mark).to_have_attribute("aria-label", re.compile(r"birch: .*stopped \d+ s ago"))
    expect(tab.page.locator("#fact-peers")).to_have_text("1/1")
    expect(tab.page.locator("#health")).to_have_attribute("data-state", "up")
    node.kill()  # the process has ended already; this only waits for it
    node.start().wait_ready()
    expect(mark).to_have_attribute("aria-label", re.compile(r"^birch: .*, up$"))


def test_a_home_shows_the_nodes_behind_the_server_and_its_own_isolation(open_tab):
    with cluster() as c:
        server, home, *_ = start_hub(c, "ha", "hb", "hc")
        tab = open_tab(home)
        words, mark = tab.page.locator("#health-words"), tab.page.locator("#map .node", has_text="hb")
        expect(words).to_have_text("Connected: 4 nodes, 2 through server")
        expect(tab.page.locator("#fact-peers")).to_have_text("3/3")
        expect(mark).to_have_attribute("aria-label", "hb: up, through server")
        expect(tab.page.locator("#map .links line")).to_have_count(3)
        server.kill()
        expect(words).to_have_text("Connected to this node, which reaches no other")
        expect(tab.page.locator("#warnings")).to_contain_text("this node should have peers and has none")
        tab.close()


def test_a_new_record_shows_a_moving_dot_unless_motion_is_unwanted(demo: Cluster, open_tab: OpenTab) -> None:
    """A record from another node shows as a moving dot, unless the user asked the browser for less motion."""
    moving, still = open_tab(demo.nodes[0]), open_tab(demo.nodes[0], motion="reduce")
    for tab in (moving, still):
        expect(tab.page.locator("#map .node")).to_have_count(3)
        tab.page.evaluate(COUNT_PULSES)
    demo.nodes[1].post("tick", "pulse/1")
    for tab in (moving, still):
        tab.wait_rows("pulse/1", 1)
    moving.page.wait_for_function("() => pulses === 1")
    assert still.page.evaluate("pulses") == 0


def test_a_peers_name_gives_no_orders_to_the_page(open_tab: OpenTab) -> None:
    """A node can choose any name. Control characters in it are shown as text and have no effect."""
    with single() as node:
        tab = open_tab(node)  # first, because the node soon drops a silent peer
        with Insider.to(node) as insider:
            insider.hello = msgspec.structs.replace(insider.hello, name="a\u202eb\x1b")
            insider.link()
            mark = tab.page.locator("#map .node").nth(1)
            expect(mark).to_have_attribute("aria-label", re.compile(r"^a\\u202eb\u241b: "))
        tab.close()


def test_the_page_opens_on_the_cluster_until_there_is_a_check(open_tab):
    with cluster() as c:
        amber, birch = (c.add("--name", n, "--peer", f"127.0.0.1:{free_port()}") for n in ("amber", "birch"))
        c.wait_linked()
        tab = open_tab(amber)
        page = tab.page
        page.set_viewport_size({"width": 1366, "height": 768})
        counts = page.locator("#map .count")
        expect(page.locator("#line")).to_have_text("2 nodes are in sync")
        subprocess.run(shlex.split(page.text_content("#step-post-line")), check=True)
        expect(counts).to_have_text(["1 record", "1 record"])
        mark = page.get_by_role("button", name="amber: this node, 1 record", exact=True)
        expect(mark).to_have_text("amber this node 1 record")
        expect(page.locator("#steps a[href='/docs']")).to_be_visible()
        expect(page.locator("#step-list-line")).to_have_text(f"curl -X POST {birch.url}/listAllRecentData")

        tab.post("with a receipt")
        assert counts.all_text_contents() == ["2 records", "2 records"]
        for part in ("#map", "#post", "#rows", "#propagation"):
            expect(page.locator(part)).to_be_in_viewport(ratio=0.99)

        birch.kill()
        expect(page.locator("#line")).not_to_contain_text("in sync")
        assert "birch is lost" in tab.post("missed")
        expect(counts).to_have_text(["3 records", "had 2"])
        birch.start().wait_ready()
        expect(page.locator("#map-news")).to_contain_text("It had 2 records, and caught up to 3.")
        expect(page.locator("#post-result")).to_be_empty()

        amber.ask("PUT", "/v1/checks/backup?in=26h", "")
        expect(page.locator("#line")).to_contain_text("All fine: 1 check")
        assert page.locator("#checks").bounding_box()["x"] < page.locator("#cluster").bounding_box()["x"]
        expect(page.locator("#post-raw")).to_be_hidden()
        page.press("#post-open", "Enter")
        expect(page.locator("#post-raw")).to_be_focused()
        tab.close()
