"""Upload files through the dashboard."""

from playwright.sync_api import expect

from tests.dashboard.tab import FOLLOWS_MS, Tab


def drop(tab: Tab, name: str, size: int) -> None:
    """Drop a file on the page. Its bytes count from 0 to 250 again and again."""
    script = """([name, length]) => {
        const data = new DataTransfer();
        data.items.add(new File([Uint8Array.from({length}, (_, i) => i % 251)], name));
        return data;
    }"""
    event = {"dataTransfer": tab.page.evaluate_handle(script, [name, size])}
    for kind, looks in (("dragover", "dropping"), ("drop", "")):
        tab.page.dispatch_event("#feed", kind, event)
        expect(tab.page.locator("body")).to_have_class(looks)


def says(tab: Tab, words: str) -> None:
    """Wait until the result of the newest upload has these words."""
    expect(tab.page.locator(".upload .result").first).to_contain_text(words, timeout=4 * FOLLOWS_MS)
