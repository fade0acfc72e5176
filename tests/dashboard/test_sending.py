"""Folders, versions and pasted pictures, sent from the dashboard."""

import re
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import single
from tests.dashboard.uploads import says
from tests.files import MIB

pytestmark = pytest.mark.heavy


def folder(root, files):
    for path, content in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_bytes(content)
    return root


def drag(tab, *paths, steps=("dragEnter", "dragOver", "drop")):
    """Drop real paths: a `DataTransfer` made by a script has no folders."""
    session = tab.page.context.new_cdp_session(tab.page)
    data = {"items": [], "files": [str(path) for path in paths], "dragOperationsMask": 1}
    for type in steps:
        session.send("Input.dispatchDragEvent", {"type": type, "x": 200, "y": 200, "data": data})


REDRAW = """(type) => {
    let row;
    const redraw = () => {
        row?.remove();
        row = document.body.appendChild(document.createElement("div"));
        row.style.cssText = "position: fixed; inset: 0";
    };
    redraw();
    addEventListener(type, redraw);
}"""


@pytest.mark.parametrize("moment", ["dragenter", "dragover"])
def test_a_drop_counts_while_the_page_redraws_what_is_under_the_pointer(demo, open_tab, tmp_path, moment):
    tab = open_tab(demo.nodes[0])
    tab.page.evaluate(REDRAW, moment)
    drag(tab, folder(tmp_path, {f"{moment}.txt": b"kept"}) / f"{moment}.txt")
    says(tab, "on 3/3 nodes")
    expect(tab.page.locator("body")).to_have_class("")


@pytest.mark.parametrize("steps", [("dragEnter",), ("dragEnter", "dragOver")])
def test_a_drag_that_is_given_up_leaves_the_page_usable(demo, open_tab, tmp_path, steps):
    tab = open_tab(demo.nodes[0])
    drag(tab, tmp_path, steps=steps)
    expect(tab.page.locator("body")).to_have_class("dropping")
    tab.page.mouse.move(210, 210)
    expect(tab.page.locator("body")).to_have_class("")
    expect(tab.page.locator(".upload")).to_have_count(0)


def test_a_dropped_folder_keeps_its_paths_and_lists_what_stayed(open_tab, tmp_path):
    good = {"sub/a é#?%.txt": b"a", ".hidden": b"", **{f"many/{n}": b"%d" % n for n in range(101)}}
    root = folder(tmp_path / "DIR", {**good, "large": bytes(5 * MIB), f"{'x' * 200}/{'y' * 200}": b"long"})
    (root / "empty").mkdir()
    (root / "turned\u202e").write_bytes(b"")
    with single("--files-max", "4MiB") as node:
        tab = open_tab(node)
        tab.refusals = True
        drag(tab, root)
        says(tab, "on 1/1 node")
        says(tab, "103 of 106 files")
        expect(tab.page.locator(".upload .result")).to_have_attribute("data-kind", "partial")
        expect(tab.page.locator(".upload progress")).to_have_count(1)
        for words in ("DIR/empty/", "control character", "DIR/large", "--files-max", "y" * 200):
            expect(tab.page.locator(".left-out")).to_contain_text(words)
        assert {path: node.ask("GET", f"/v1/files/DIR/{quote(path)}").body for path in good} == good
        assert node.records == len(good)
        assert violations(tab) == []
        tab.close()


def test_a_chosen_folder_reaches_all_nodes_and_only_changes_are_new(demo, open_tab, tmp_path):
    root = folder(tmp_path / "chosen", {"sub/a.txt": b"one", "b.txt": b"same"})
    tab = open_tab(demo.nodes[0])
    for content in (b"one", b"other"):
        folder(root, {"sub/a.txt": content})
        with tab.page.expect_file_chooser() as chooser:
            tab.page.press("#folder-choose", "Enter")
        chooser.value.set_files(root)
        says(tab, f"2 files ({len(content) + 4} bytes) on 3/3 nodes.")
        assert demo.nodes[2].ask("GET", "/v1/files/chosen/sub/a.txt").body == content
    expect(tab.row("chosen/sub/a.txt").locator(".count")).to_have_text("· 2 versions")
    tab.page.fill("#feed-search", "chosen/")
    tab.wait_rows("chosen/sub/a.txt", 2)
    tab.wait_rows("chosen/b.txt", 1)


def test_a_folder_waits_during_a_break_and_says_what_is_missing_if_cancelled(demo, open_tab, tmp_path):
    tab = open_tab(demo.nodes[0])
    tab.node_goes = True

    def break_at_the_second_file(name):
        tab.page.route(re.compile(f"id={name}%2Fb"), lambda route: route.abort("connectionreset"))
        drag(tab, folder(tmp_path / name, {"a": b"a", "b": b"b", "c": b"c"}))
        says(tab, "Waiting to continue")

    break_at_the_second_file("broken")
    tab.page.unroute_all()
    says(tab, "3 files (3 bytes) on 3/3 nodes.")

    break_at_the_second_file("cancelled")
    tab.page.get_by_role("button", name="Cancel cancelled/").click()
    says(tab, "2 not sent")
    says(tab, "1 of 3 files")
    report = tab.page.locator(".left-out").first
    assert report.locator("dd").all_inner_texts() == ["cancelled/b", "cancelled/c"]
    expect(report).to_contain_text("Cancelled")


def test_a_pasted_picture_is_sent_and_pasted_text_is_not(demo, open_tab):
    tab = open_tab(demo.nodes[0])
    tab.page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    copy = """async (text) => {
        const canvas = new OffscreenCanvas(40, 30);
        canvas.getContext("2d");
        const item = {"image/png": await canvas.convertToBlob()};
        if (text) item["text/plain"] = new Blob([text], {type: "text/plain"});
        await navigator.clipboard.write([new ClipboardItem(item)]);
    }"""
    tab.page.evaluate(copy, "cells")
    tab.open_form()
    tab.page.press("#post-raw", "Control+V")
    expect(tab.page.locator("#post-raw")).to_have_value("cells")
    expect(tab.page.locator(".upload")).to_have_count(0)
    tab.page.evaluate(copy, "")
    for number in (1, 2):
        tab.page.press("#feed-body", "Control+V")
        tab.wait_rows("pasted-", number)
    says(tab, "on 3/3 nodes")
    expect(tab.row("pasted-").first.locator("img")).to_have_js_property("naturalWidth", 40)
