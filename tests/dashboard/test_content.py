"""What a row makes of a text: links, Markdown, emoji and *Copy*."""

import json
from functools import partial

import pytest
from playwright.sync_api import expect

from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import NAMED_HOST, single
from tests.dashboard.tab import Tab

pytestmark = pytest.mark.heavy

MARKDOWN = "text/markdown"
REPORT = """# Backup
**3** of *4* ~~hosts~~, see [the log](https://example.org/log?a=1&b=2) or `tail`

| host | GiB |
|---|--:|
| db | 12 |

3. third
> ![graph](https://example.org/g.png)

```
a <b>
```
---
the end"""

HOSTILE = [
    "[a](javascript:alert(1)) <javascript:alert(1)> [b](JaVa&#x53;cript:alert(1))",
    "![a](data:image/png;base64,AAAA) [b](data:text/html,x) [c](file:///etc/passwd)",
    "<script>alert(1)</script> <img src=x onerror=alert(1)> <a href='x'>a</a>",
    "[a](/v1/session) [b](//example.org/) [c](https://bank.example@example.org/)",
    "https://bank.example@example.org/ main.py root@db.example",
    "https://example.org/\u202egpj.exe &#x202e; [a](https://example.org/\u202ex)",
    "> " * 100 + "deep",
    "- " * 100 + "deep",
    "**" * 80 + "deep" + "**" * 80,
]
HUGE = [
    "[" * 500_000,
    "![" * 200_000,
    "*a **a " * 100_000,
    "[a](" * 100_000,
    "http://" * 100_000,
    "http://a.b/( " * 50_000,
    "-\n" * 100_000,
    "|a" * 300 + "\n" + "|-" * 300 + "\n" + "a\n" * 100_000,
]


@pytest.fixture(scope="module")
def node(browser):
    with single("--http-host", NAMED_HOST) as started:
        yield started


def post(node, id, raw, **attributes):
    body = json.dumps({"id": id, "raw": raw, "attributes": attributes})
    assert node.ask("POST", "/v1/records", body, content_type="application/json").status == 201


def targets(row):
    return row.locator(".payload a").evaluate_all("links => links.map(a => a.href)")


@pytest.mark.parametrize(("scheme", "width"), [("light", 1366), ("dark", 390)])
def test_markdown_links_and_emoji(node, open_tab, scheme, width):
    long = "https://example.org/" + "x" * 500
    post(node, f"{scheme}/md", REPORT, type=MARKDOWN, title="Night", tags="warning,db,constructor,+1")
    post(node, f"{scheme}/plain", f"**a** (https://example.org/a_(b)), {long}", tags="tada")
    post(node, f"{scheme}/posing", "[https://bank.example](https://example.org/)", type=MARKDOWN)
    tab = open_tab(node, scheme=scheme, width=width)
    tab.wait_rows(f"{scheme}/", 3)
    row, plain = tab.row(f"{scheme}/md"), tab.row(f"{scheme}/plain")
    assert targets(plain) == ["https://example.org/a_(b)", long]
    expect(plain.locator(".payload")).to_contain_text("🎉 **a** (https")
    expect(tab.row(f"{scheme}/posing").locator(".payload")).to_have_text("https://bank.example (example.org)")
    assert row.locator(".label > *").all_inner_texts() == ["⚠️ 👍 Night", "db", "constructor"]
    expect(row).not_to_contain_text("the end")
    row.get_by_role("button", name="Show more").press("Enter")
    shown = row.locator(".payload").locator(".heading, strong, em, s, code, td, ol[start='3'], pre")
    assert shown.all_inner_texts() == ["Backup", "3", "4", "hosts", "tail", "db", "12", "third", "a <b>"]
    assert targets(row) == ["https://example.org/log?a=1&b=2", "https://example.org/g.png"]
    row.locator(".payload").press("Tab")
    expect(row.get_by_role("link", name="the log")).to_be_focused()
    assert violations(tab) == []
    assert tab.page.evaluate("document.documentElement.scrollWidth") <= width
    tab.page.locator("#feed-format").select_option("text", force=True)
    assert row.locator(".payload").text_content() == REPORT


def test_hostile_texts_stay_text(node, open_tab):
    texts = [(text, type) for text in HOSTILE for type in (MARKDOWN, "text/plain")]
    for number, (text, type) in enumerate(texts):
        post(node, f"hostile/{number}", text, type=type)
    tab = open_tab(node)
    tab.wait_rows("hostile/", len(texts))
    shown = tab.row("hostile/").locator(".payload")
    assert shown.locator(":not(p)").evaluate_all("all => all.map(one => one.outerHTML)") == []
    expected = [text.replace("&#x53;", "S") if type == MARKDOWN else text for text, type in texts]
    expected = [text.replace("\u202e", "\\u202e").replace("&#x202e;", "\\u202e") for text in expected]
    assert sorted(text.replace("&#x202e;", "\\u202e") for text in shown.all_text_contents()) == sorted(
        expected
    )


def test_huge_texts_make_few_elements(node, open_tab):
    tab = open_tab(node)
    for number, text in enumerate(HUGE):
        post(node, f"huge/{number}", text, type=MARKDOWN)
        row = tab.row(f"huge/{number}")
        tab.wait_rows(f"huge/{number}", 1)
        assert row.locator(".payload *").count() < 400
        row.get_by_role("button", name="Show more").press("Enter")
        assert row.locator(".payload *").count() < 5000
        node.ask("DELETE", f"/v1/records/huge/{number}")


def copy_result(button, press):
    """The button shows its result only briefly, so the page notes it."""
    button.evaluate(
        "b => { window.said = ''; "
        "new MutationObserver(() => { if (b.dataset.copied) said ||= b.firstChild.textContent })"
        ".observe(b, {attributes: true}) }"
    )
    press()
    return button.page.wait_for_function("() => said").json_value()


@pytest.mark.parametrize("host", ["127.0.0.1", NAMED_HOST])
def test_copy_takes_the_whole_text_or_says_that_it_failed(browser, node, host):
    texts = {f"copy/{host}/short": "**a**\r\n\u202e\tb 😀", f"copy/{host}/long": f"{host} " * 5000}
    with browser.new_context() as context:
        context.grant_permissions(["clipboard-read", "clipboard-write"], origin=node.url)
        witness = context.new_page()
        witness.goto(f"{node.url}/static/base.css")
        tab = Tab(context.new_page(), node.url.replace("127.0.0.1", host)).open()
        assert tab.page.evaluate("isSecureContext") == (host != NAMED_HOST)
        for id, text in texts.items():
            post(node, id, text, type=MARKDOWN)
            button = tab.row(id).locator(".copy")
            assert copy_result(button, partial(button.press, "Enter")) == "Copied"
            expect(button).to_be_focused()
            assert witness.evaluate("navigator.clipboard.readText()") == text
        assert [trouble for trouble in tab.troubles if "Cross-Origin-Opener-Policy" not in trouble] == []
        tab.page.route("**/v1/records/copy*", lambda route: route.fulfill(status=404, json={}))
        assert copy_result(button, button.click) == "Not copied"
        tab.page.evaluate("() => { delete Navigator.prototype.clipboard; document.execCommand = () => true }")
        button = tab.row(f"copy/{host}/short").locator(".copy")
        assert copy_result(button, button.click) == "Not copied"
