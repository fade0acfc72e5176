"""The login, in Chromium."""

import time

import pytest
from playwright.sync_api import expect

from cluster.keys.cluster_key import ClusterKey
from node.settings.self_signed import new_private_key, self_signed
from tests.clips import clip, needs_ffmpeg
from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import NAMED_HOST, single
from tests.dashboard.login import admin, log_in
from tests.dashboard.tab import Tab
from tests.processes import cluster

pytestmark = pytest.mark.heavy


@pytest.fixture(scope="module")
def node(browser, tmp_path_factory):
    """A private node, linked with an open one."""
    key = tmp_path_factory.mktemp("login") / "key"
    key.touch(0o600)
    key.write_text(ClusterKey(b"k" * 32).line)
    with cluster("--key-file", str(key), "--encoders", "0") as nodes:
        door = nodes.add("--name", "door").wait_ready()
        closed = nodes.add("--private", "--name", "closed").wait_ready()
        door.post("for the pager", "alerts/1")
        door.post("not for it", "secret/1")
        yield closed


@pytest.fixture
def tab(browser, node):
    with browser.new_context() as context:
        tab = Tab(context.new_page(), node.url)
        yield tab
    assert tab.troubles == []


def shows(page, selector, text):
    expect(page.locator(selector)).to_contain_text(text)


def test_a_new_user_learns_how_to_get_in_and_stays_in_until_the_logout(node, tab):
    page = tab.page
    page.goto(node.url)
    shows(page, "#sign-in-help", "dayfly token add browser --read '*' --post '*' --retract '*' --encode")
    page.keyboard.press("Escape")
    expect(page.locator("#sign-in")).to_be_visible()
    assert violations(tab) == []
    page.check("#sign-in-remember")
    log_in(page, admin(node, "POST", "/v1/admin/tokens", name="all", read=["*"], post=["*"])["token"])
    tab.wait_rows("secret/1", 1)
    assert page.context.cookies()[0]["expires"] > 0
    tab.open()
    shows(page, "#access", "Reading and posting need a token")
    shows(page, "#access", "Open without a token: door.")
    shows(page, "#exposed", "Open without a token: door.")
    assert tab.post("hello").startswith("2/2 nodes")
    assert violations(tab) == []
    assert tab.troubles == []
    tab.refusals = tab.node_goes = True  # the page asks on until it has reloaded
    page.get_by_role("button", name="Log out").click()
    shows(page, "#sign-in-help", "dayfly token add")
    assert (page.context.cookies(), page.locator(".row").count()) == ([], 0)


def test_a_limited_token_shows_its_part_without_errors_until_it_is_revoked(node, tab):
    page = tab.page
    page.goto(node.url)
    log_in(page, admin(node, "POST", "/v1/admin/tokens", name="oncall", read=["alerts/"])["token"])
    tab.wait_rows("alerts/1", 1)
    shows(page, "#access", "You may read alerts/.")
    assert page.locator(".row").count() == 1
    assert page.locator("#posting:visible, #files:visible, #map:visible, .retract:visible").count() == 0
    assert (violations(tab), tab.troubles) == ([], [])
    tab.refusals = tab.node_goes = True
    admin(node, "DELETE", "/v1/admin/tokens/oncall")
    shows(page, "#sign-in-why", "revoked")
    assert page.locator(".row").count() == 0


def test_a_token_that_only_posts_can_use_the_forms(node, tab, tmp_path):
    page = tab.page
    page.goto(node.url)
    log_in(page, admin(node, "POST", "/v1/admin/tokens", name="backup", post=["backups/"])["token"])
    tab.follows()
    expect(page.locator("#post-raw")).to_be_visible()
    assert tab.post("done").startswith("2/2 nodes")
    page.set_input_files("#files-input", {"name": "a.bin", "mimeType": "", "buffer": b"abc"})
    shows(page, "#uploads", "Stored on this node as backups/a.bin")
    page.set_input_files("#files-input", {"name": "a.bin", "mimeType": "", "buffer": b"changed"})
    expect(page.locator('.upload [data-kind="good"]')).to_have_count(2)
    (tmp_path / "DIR").mkdir()
    (tmp_path / "DIR" / "b").write_bytes(b"b")
    page.set_input_files("#folder-input", tmp_path / "DIR")
    shows(page, "#uploads", "1 file (1 byte) under backups/DIR/ stored on this node.")
    expect(page.locator("#feed")).to_be_hidden()
    assert violations(tab) == []


def test_a_limited_token_posts_into_the_open_topic_or_not_at_all(node, tab):
    page = tab.page
    rights = {"read": ["family/", "news/"], "post": ["builds/", "family/"]}
    page.goto(f"{node.url}/family")
    log_in(page, admin(node, "POST", "/v1/admin/tokens", name="family", **rights)["token"])
    tab.follows()
    tab.post("dinner at six")
    tab.wait_rows("family/", 1)
    for address, words in (("/", "Open one of your topics"), ("/news", "You may not post to news/")):
        tab.open(address)
        shows(page, "#post-target", words)
        assert tab.post("astray") == "Nothing was posted."
        tab.refusals = True
        page.set_input_files("#files-input", {"name": "a.bin", "mimeType": "", "buffer": b"abc"})
        shows(page, '.upload [data-kind="bad"]', "may not post")
    assert admin(node, "GET", "/v1/records?prefix=builds/")["records"] == []


def test_a_link_leads_through_the_login_and_shows_only_what_the_token_may_read(node, tab):
    page = tab.page
    token = admin(node, "POST", "/v1/admin/tokens", name="linked", read=["alerts/"])["token"]
    page.goto(f"{node.url}/?search=for&token={token}#name=alerts/1")
    log_in(page, token)
    shows(page, "#history tbody", "for the pager")
    expect(page.locator(".row .id")).to_have_text(["alerts/1"])
    assert token not in page.url
    tab.refusals = True
    tab.open("/?prefix=secret/#name=secret/1")
    shows(page, "#history", "may not read")
    shows(page, "#feed-end", "may not read")
    assert "not for it" not in page.content()


@needs_ffmpeg
def test_retry_is_offered_only_with_the_right_to_encode(node, tab):
    page, video = tab.page, {"name": "b.mp4", "mimeType": "video/mp4", "buffer": clip("plain.mp4")}
    for encode in (False, True):
        page.context.clear_cookies()
        page.goto(node.url)
        rights = {"read": ["clips/"], "post": ["clips/"], "encode": encode}
        log_in(page, admin(node, "POST", "/v1/admin/tokens", name=f"clips{encode:d}", **rights)["token"])
        tab.follows()
        if not encode:
            page.set_input_files("#files-input", video)
            shows(page, "#videos", "made with --encode")
        shows(page, "#videos", "Not encoded.")
        expect(page.locator("#videos button:visible")).to_have_text(["Retry"] * encode)
        page.goto("about:blank")


@needs_ffmpeg
def test_an_account_uploads_and_plays_a_video(node, tab):
    page = tab.page
    admin(node, "POST", "/user", user_name="bob", pwd="hunter2")
    page.goto(node.url)
    log_in(page, "hunter2", "bob")
    page.get_by_role("link", name="upload videos").click()
    shows(page, "#session", "Logged in as bob")
    page.set_input_files(
        "input[type=file]", {"name": "a.mp4", "mimeType": "video/mp4", "buffer": clip("plain.mp4")}
    )
    page.get_by_role("button", name="Upload").click()
    page.wait_for_function("() => document.querySelector('video')?.videoWidth > 0")


@pytest.fixture
def both_schemes(tmp_path):
    """The flags of a node with a certificate, which also serves plain HTTP."""
    key, pem = new_private_key(), tmp_path / "https.pem"
    pem.touch(0o600)
    pem.write_bytes(self_signed(key, [NAMED_HOST, "127.0.0.1"], round(time.time() * 1000)) + key)
    return "--http-cert", str(pem), "--http-key", str(pem), "--http-plain", "--http-host", NAMED_HOST


def test_a_plain_page_on_another_machine_links_to_https_before_it_asks(browser, both_schemes):
    flags = *both_schemes, "--read-token", "peep"
    with single(*flags) as node, browser.new_context(ignore_https_errors=True) as jar:
        page = jar.new_page()
        secret, link = page.locator("#sign-in-secret"), page.get_by_role("link", name="Continue over HTTPS")
        page.goto(f"http://127.0.0.1:{node.port}/")
        expect(secret).to_be_visible()
        page.goto(f"http://{NAMED_HOST}:{node.port}/?prefix=a#name=a")
        expect(link).to_be_focused()
        expect(secret).to_be_hidden()
        assert violations(Tab(page, "")) == []
        link.click()
        expect(secret).to_be_visible()
        assert page.url == f"https://{NAMED_HOST}:{node.port}/?prefix=a#name=a"
        with single("--http-host", NAMED_HOST, "--read-token", "peep") as without_certificate:
            page.goto(f"http://{NAMED_HOST}:{without_certificate.port}/")
            expect(secret).to_be_visible()
            shows(page, "#sign-in-help", "not encrypted")


def test_https_and_plain_http_on_one_port(browser, both_schemes):
    flags = *both_schemes, "--read-token", "peep"
    with single(*flags) as node, browser.new_context(ignore_https_errors=True) as jar:
        page = jar.new_page()
        log_out = page.get_by_role("button", name="Log out")
        # Over plain HTTP, Chromium sends a Secure cookie only to its own machine.
        for host, first, second, shared in (
            ("127.0.0.1", "https", "http", True),
            (NAMED_HOST, "http", "https", True),
            (NAMED_HOST, "https", "http", False),
        ):
            page.goto(f"{first}://{host}:{node.port}/")
            if first == "http":
                page.get_by_role("button", name="Log in without encryption").click()
            log_in(page, "peep")
            log_out.wait_for()
            page.reload()
            log_out.wait_for()
            assert [cookie["secure"] for cookie in jar.cookies()] == [first == "https"]
            page.goto(f"{second}://{host}:{node.port}/")
            if not shared:
                page.wait_for_selector("#sign-in")
                page.goto(f"{first}://{host}:{node.port}/")
            log_out.click()
            expect(page.locator("#sign-in")).to_be_visible()
            assert jar.cookies() == []


def test_nodes_on_two_ports_keep_their_own_logins(node, tab):
    page, other = tab.page, tab.page.context.new_page()
    page.goto(node.url)
    log_in(page, admin(node, "POST", "/v1/admin/tokens", name="two", read=["*"])["token"])
    tab.follows()
    with single("--read-token", "peep") as second:
        other.goto(second.url)
        log_in(other, "peep")
        shows(other, "#session", "Logged in")
        tab.open()
        other.get_by_role("button", name="Log out").click()
        shows(other, "#sign-in-help", "started with")
        tab.open()
        other.close()
