"""A tab outlives its node."""

import signal

import pytest
from playwright.sync_api import expect

from cluster.keys.cluster_key import ClusterKey
from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import NAMED_HOST, single
from tests.dashboard.login import admin, log_in

pytestmark = pytest.mark.heavy


def test_a_silent_node_is_named_and_the_others_are_linked(demo, open_tab):
    node = demo.nodes[2]
    demo.wait_linked()
    tab = open_tab(node, width=390)
    tab.node_goes = True
    box = tab.page.locator("#elsewhere")
    expect(tab.page.locator("#map .node")).to_have_count(3)
    expect(box).to_have_text("")
    node.signal(signal.SIGSTOP)
    try:
        expect(box).to_contain_text("cedar does not answer")
        links = box.get_by_role("link").evaluate_all("links => links.map(link => link.href)")
        assert links == [f"{other.url}/" for other in demo.nodes[:2]]
        assert violations(tab) == []
    finally:
        node.signal(signal.SIGCONT)
    expect(box).to_have_text("")
    demo.wait_linked()


def test_only_web_addresses_of_other_machines_are_linked(browser):
    """For the browser, the node is on another machine, so no loopback address leads to a peer."""
    useless = ["javascript:alert(1)", "http://127.1:1", "http://[::1]:1", "http://a.localhost.", "http://0:1"]
    useless += ["http://[::ffff:127.0.0.1]", "http://nas@evil.test", "//", ""]
    urls = {"<img src=x>" + "W" * 60: "https://pi.test:8080"} | {f"n{i}": u for i, u in enumerate(useless)}
    peers = [{"id": n, "name": n, "address": "", "http": url, "state": "up"} for n, url in urls.items()]
    answer = {"peers": peers, "other_clusters": [], "heard_in_vain": {}}
    with single("--name", "nas", "--http-host", NAMED_HOST) as node, browser.new_page() as page:
        page.set_viewport_size({"width": 390, "height": 800})
        page.route("**/v1/peers", lambda route: route.fulfill(json=answer))
        page.goto(f"{node.url.replace('127.0.0.1', NAMED_HOST)}/?prefix=a/")
        expect(page.locator("#map .node")).to_have_count(len(peers) + 1)
        node.kill()
        box = page.locator("#elsewhere")
        expect(box).to_contain_text("nas does not answer")
        expect(box.get_by_role("link")).to_have_attribute("href", "https://pi.test:8080/?prefix=a%2F")
        expect(box.get_by_role("link")).to_contain_text("<img src=x>")
        expect(box).to_contain_text("certificate")
        assert box.evaluate("box => box.scrollWidth") <= 390


def test_neither_a_stranger_nor_a_limited_token_is_told_too_much(browser, tmp_path):
    key = tmp_path / "key"
    key.touch(0o600)
    key.write_text(ClusterKey(b"e" * 32).line)
    with single("--name", "nas", "--private", "--key-file", str(key)) as node, browser.new_page() as page:
        page.goto(node.url)
        expect(page.locator("#sign-in-title")).to_have_text(f"Log in to Dayfly at 127.0.0.1:{node.port}")
        log_in(page, admin(node, "POST", "/v1/admin/tokens", name="phone", read=["alerts/"])["token"])
        expect(page.locator("#node-name")).to_have_text("nas")
        node.kill()
        expect(page.locator("#elsewhere")).to_contain_text("nas does not answer")
        expect(page.locator("#elsewhere")).to_contain_text("may not list the other nodes")
