"""Attachments of ntfy messages in a browser."""

import json

import pytest
from playwright.sync_api import Error, expect

pytestmark = pytest.mark.heavy

SCRIPT = "<script>localStorage.setItem('ran', '1')</script>"
HTML = f"<!doctype html><p>hi</p>{SCRIPT}"
SVG = f'<svg xmlns="http://www.w3.org/2000/svg">{SCRIPT}</svg>'


def test_an_attachment_runs_no_script(demo, browser):
    node = demo.nodes[0]
    with browser.new_context() as context:
        page = context.new_page()
        for name, body in (("a.html", HTML), ("a.svg", SVG)):
            url = node.ask("PUT", f"/pages?f={name}", body, content_type="text/html").json()["attachment"][
                "url"
            ]
            with page.expect_download() as saved, pytest.raises(Error, match=r"Download|ERR_ABORTED"):
                page.goto(url)
            assert (saved.value.suggested_filename, saved.value.path().read_text()) == (name, body)
        for query, body in (("f=a.txt", HTML), ("f=a.png", SVG), ("", HTML + " x" * 40_000)):
            node.ask("PUT", f"/pages?{query}", body)
            (line,) = node.ask("GET", "/pages/json?poll=1&since=latest").body.splitlines()
            assert page.goto(json.loads(line)["attachment"]["url"]).ok
        page.goto(f"{node.url}/healthz")
        assert page.evaluate("localStorage.getItem('ran')") is None


def test_the_dashboard_shows_text_and_file(demo, open_tab):
    node = demo.nodes[0]
    page = open_tab(node).page
    node.ask("PUT", "/shown?f=sums.csv&m=<b>look</b>", "a,b")
    node.ask("POST", "/shown", "a chart", attach="https://a.lan/c.png")
    file, linked = (page.locator(".row", has_text=text) for text in ("sums.csv", "a chart"))
    expect(file.locator(".payload")).to_have_text("<b>look</b>")
    expect(file.locator(".payload")).to_be_visible()
    expect(linked.locator(".file a")).to_have_attribute("href", "https://a.lan/c.png")
