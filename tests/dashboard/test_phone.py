"""The QR codes of the dashboard and of `dayfly phone`, read by ZXing."""

import io
import re
import ssl
from urllib.parse import urlsplit

import pytest
import zxingcpp
from PIL import Image
from playwright.sync_api import expect

from cluster.keys.cluster_key import ClusterKey
from node.http_client.connection import fingerprint_of
from node.settings.self_signed import new_private_key, self_signed
from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import single
from tests.dashboard.login import admin, log_in
from tests.dashboard.tab import Tab
from tests.dayfly.commands import COMMAND, ENVIRONMENT, dayfly
from tests.dayfly.terminals import in_terminal
from tests.processes import wait_until

pytestmark = pytest.mark.heavy

# Only shown, never dialled.
SERVER = "http://192.168.178.200:8080"
LINK = "ntfy://192.168.178.200:8080/{}?secure=false"


@pytest.fixture(scope="module")
def node(browser):
    with single("--public-url", SERVER) as started:
        yield started


def decoded(picture):
    found = zxingcpp.read_barcodes(picture, formats=zxingcpp.BarcodeFormat.QRCode)
    return {code.text for code in found}


def phone_at_80_columns(*arguments):
    script = ["/bin/sh", "-c", '"$@"; echo "ends with $?"', "sh", *COMMAND, "phone", *arguments]
    with in_terminal(script, ENVIRONMENT | {"COLUMNS": "80"}) as terminal:
        wait_until(lambda: "ends with 0" in terminal.shown, "the command succeeds")
        return terminal.shown


def screen(shown, ink, paper):
    """Paint the block characters as a terminal with these default colours does."""
    lines = shown.splitlines()
    picture = Image.new("L", (80, 2 * len(lines)), paper)
    for y, line in enumerate(lines):
        x, colours = 0, (ink, paper)
        for part in re.findall(r"\x1b\[[0-9;]*m|.", line):
            if len(part) > 1:
                colours = {"\x1b[38;5;16;48;5;231m": (0, 255), "\x1b[0m": (ink, paper)}[part]
                continue
            assert x < 80, line
            picture.putpixel((x, 2 * y), colours[part not in "▀█"])
            picture.putpixel((x, 2 * y + 1), colours[part not in "▄█"])
            x += 1
    return picture.resize((picture.width * 6, picture.height * 6), Image.Resampling.NEAREST)


def test_the_codes_on_dark_and_light_terminals(node):
    shown = phone_at_80_columns("backups/", "--node", node.url)
    for ink, paper in ((220, 0), (30, 255)):
        assert decoded(screen(shown, ink, paper)) == {LINK.format("backups"), f"{SERVER}/"}
    assert "Token" not in shown


@pytest.mark.parametrize(("topic", "cause"), [("a b", "'a b' is not a topic"), ("docs", "cannot be a topic")])
def test_a_topic_that_the_app_cannot_use_is_refused(node, topic, cause):
    done = dayfly("phone", topic, "--node", node.url)
    assert (done.code, done.out) == (1, "")
    assert cause in done.err


def open_dialog(page):
    if page.viewport_size["width"] < 900:
        page.locator("button[data-view=cluster]").press("Enter")
    page.get_by_role("button", name="Connect a phone").focus()
    page.keyboard.press("Enter")
    expect(page.locator("#phone dt").first).to_be_visible()


def scanned(page):
    expect(page.locator("#phone svg")).to_have_count(2)
    return decoded(Image.open(io.BytesIO(page.screenshot())))


@pytest.mark.parametrize(("width", "scheme"), [(390, "dark"), (1366, "light")])
def test_the_dialog_by_keyboard(node, open_tab, width, scheme):
    tab = open_tab(node, width=width, scheme=scheme)
    page = tab.page
    open_dialog(page)
    assert scanned(page) == {LINK.format("alerts"), f"{SERVER}/"}
    assert violations(tab) == []
    assert page.locator("#phone").evaluate("dialog => dialog.scrollWidth <= dialog.clientWidth")
    page.keyboard.press("Tab")
    page.keyboard.type("door")
    assert scanned(page) == {LINK.format("door"), f"{SERVER}/"}
    page.keyboard.press("Escape")
    expect(page.get_by_role("button", name="Connect a phone")).to_be_focused()


def test_a_node_on_loopback_names_the_fix_and_shows_no_code(open_tab):
    with single() as local:
        done = dayfly("phone", "--node", local.url)
        assert (done.code, done.out) == (1, "")
        assert "dayfly up --lan" in done.err
        tab = open_tab(local)
        open_dialog(tab.page)
        expect(tab.page.locator("#phone")).to_contain_text("dayfly up --lan")
        expect(tab.page.locator("#phone svg")).to_have_count(0)
        tab.close()


def test_a_closed_node_explains_the_token_and_the_certificate(browser, tmp_path):
    private_key = new_private_key()
    certificate = self_signed(private_key, ["desk.local"], 1_790_000_000_000)
    for name, content in (("key", ClusterKey(b"k" * 32).line.encode()), ("pem", certificate + private_key)):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_bytes(content)
    flags = ["--private", "--key-file", str(tmp_path / "key"), "--http-cert", str(tmp_path / "pem")]
    flags += ["--http-plain", "--public-url", "https://desk.local:8080"]
    with single(*flags) as closed, browser.new_context() as context:
        assert closed.ask("GET", "/v1/phone").status == 401
        token = admin(closed, "POST", "/v1/admin/tokens", name="pager", read=["door/"])["token"]
        shown = phone_at_80_columns("--node", str(urlsplit(closed.url).port), "--token", token)
        tab = Tab(context.new_page(), closed.url)
        tab.page.goto(closed.url)
        log_in(tab.page, token)
        tab.follows()
        open_dialog(tab.page)
        links = {"ntfy://desk.local:8080/door", "https://desk.local:8080/"}
        assert scanned(tab.page) == decoded(screen(shown, 220, 0)) == links
        assert violations(tab) == []
        fingerprint = fingerprint_of(ssl.PEM_cert_to_DER_cert(certificate.decode()))
        for text in (shown, tab.page.inner_text("#phone")):
            assert "dayfly token add phone --read door/" in text
            assert fingerprint in "".join(text.split())
            assert token not in text
            assert str(tmp_path) not in text
