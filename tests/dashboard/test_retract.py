"""Retract deletes what the person means, and the page says what is left."""

import pytest
from playwright.sync_api import expect

from dayfly import Client
from node.settings.signing_keys import new_keys
from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import single
from tests.dashboard.tab import Tab
from tests.dashboard.uploads import drop, says
from tests.processes import wait_until
from validator.floors import NAME, floor_id

pytestmark = pytest.mark.heavy


@pytest.fixture(scope="module", name="node")
def own_node(browser):
    with single() as node:
        yield node


@pytest.fixture(scope="module")
def shared_tab(browser, node):
    with browser.new_context() as context:
        yield Tab(context.new_page(), node.url).open()


@pytest.fixture
def tab(shared_tab):
    yield shared_tab
    assert shared_tab.troubles == []


def put(node, target, *raws):
    for raw in raws:
        answer = node.ask("PUT", f"/v1/series/{target}", raw)
        assert answer.status == 201, answer.body


def entry(node, name):
    return node.get(f"/v1/series?prefix={name}")["series"][0]


def shows(tab, name, *texts):
    expect(tab.row(name).locator(".payload")).to_have_text(list(texts))


def ask(tab, name, *choices):
    """Press Retract in the row of the name, and expect these choices."""
    tab.row(name).locator(".retract").click()
    expect(tab.page.locator("#retract button:visible")).to_have_text(["Cancel", *choices])
    expect(tab.page.locator("#retract-id")).to_have_text(name)


def choose(tab, choice, result):
    tab.page.locator("#retract").get_by_role("button", name=choice, exact=True).click()
    expect(tab.page.locator("#feed-result")).to_contain_text(result)


def test_one_value_or_all_of_them(node, tab):
    put(node, "room/temp", "1", "2", "3", "4", "5")
    shows(tab, "room/temp", "5")
    ask(tab, "room/temp", "Only this one", "All 5 values")
    assert violations(tab) == []
    choose(tab, "Only this one", "room/temp is now “4”")
    shows(tab, "room/temp", "4")
    ask(tab, "room/temp", "Only this one", "All 4 values")
    choose(tab, "All 4 values", "room/temp has no value now")
    shows(tab, "room/temp")
    assert node.ask("GET", "/v1/series/room/temp").status in (404, 410)


def test_the_first_version_of_a_file_returns_or_goes_too(node, tab):
    def send(size):
        drop(tab, "notes.txt", size)
        expect(tab.row("notes.txt")).to_contain_text(f"{size} bytes")
        says(tab, "on 1/1")

    send(10)
    send(20)
    ask(tab, "notes.txt", "Only this one", "All 2 versions")
    choose(tab, "Only this one", "notes.txt is now the version of")
    expect(tab.row("notes.txt")).to_contain_text("10 bytes")
    send(30)
    ask(tab, "notes.txt", "Only this one", "All 2 versions")
    choose(tab, "All 2 versions", "notes.txt is gone")
    tab.wait_rows("notes.txt", 0)
    assert node.ask("GET", "/v1/files/notes.txt").status in (404, 410)


def test_a_check_stays_and_its_old_recovery_is_no_news(node, tab):
    for failure in ("&failure=broke", "", "&failure=again"):
        put(node, f"jobs/copy?in=26h&back=works{failure}", "silent")
        node.post("between", f"other/{failure[9:] or 'good'}")
    shows(tab, "jobs/copy", "again")
    ask(tab, "jobs/copy", "Only this one")
    choose(tab, "Only this one", "The check stays, and its state is “failed”")
    expect(tab.page.locator(".row .id").nth(2)).to_have_text("jobs/copy")
    expect(tab.row("jobs/copy").locator(".trouble")).to_have_text("failed since then")
    put(node, "jobs/copy?in=26h&back=works", "silent")
    expect(tab.row("jobs/copy").locator(".trouble")).to_have_count(0)


def test_a_scheduled_message_is_cancelled_only_in_its_panel(node, tab):
    put(node, "home/bins", "paper", "glass", "tins")
    shows(tab, "home/bins", "tins")
    ask(tab, "home/bins", "Only this one", "All 3 values")
    put(node, "home/bins?in=1d", "plastic")
    tab.refusals = True
    choose(tab, "All 3 values", "has a check or a scheduled message; nothing was retracted")
    ask(tab, "home/bins", "Only this one")
    choose(tab, "Only this one", "home/bins is now “glass”")
    tab.refusals = False
    assert entry(node, "home/bins")["plan"]["raw"] == "plastic"

    tab.page.get_by_role("button", name="Cancel home/bins").click()
    assert violations(tab) == []
    tab.page.get_by_role("button", name="Cancel the message").click()
    expect(tab.page.locator("#later, #message-action").filter(visible=True)).to_have_count(0)
    assert [entry(node, "home/bins")[key] for key in ("plan", "count")] == [None, 2]


def test_the_only_value_goes_with_its_name_unless_another_came_during_the_question(node, tab):
    put(node, "door/state", "open")
    ask(tab, "door/state", "Retract")
    put(node, "door/state", "shut")
    choose(tab, "Retract", "door/state is now “shut”")
    shows(tab, "door/state", "shut")
    ask(tab, "door/state", "Retract")
    cursor = node.get("/v1/records")["next"]
    choose(tab, "Retract", "door/state has no value now")
    assert floor_id(NAME, "door/state") in node.get(f"/v1/records?since={cursor}")["retracted"]


def test_a_late_answer_brings_no_retracted_value_back(node, tab):
    put(node, "race/value", "one", "two", "three")
    shows(tab, "race/value", "three")
    ids = [record["id"] for record in node.get("/v1/series/race/value?history=1")["records"]]
    held = []
    pattern = "**/v1/series?prefix=race*brief=false*"
    tab.page.route(pattern, lambda route: held.append((route, route.fetch())), times=1)
    node.ask("DELETE", f"/v1/records/{ids[0]}")
    wait_until(lambda: tab.page.evaluate("true") and bool(held), "the page asks")
    node.ask("DELETE", f"/v1/records/{ids[1]}")
    node.post("after it", "race/marker")
    tab.wait_rows("race/marker", 1)
    held[0][0].fulfill(response=held[0][1])
    shows(tab, "race/value", "one")


def test_a_floor_alone_removes_the_row_of_its_name(open_tab, tmp_path):
    """With `ed25519`, the node cannot add a tombstone for each value."""
    for name, key in zip(("secret", "public"), new_keys("w"), strict=True):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_text(key.line)
    with single("--validator", "ed25519", "--validator-key-file", str(tmp_path / "public")) as node:
        client = Client(node.url, signing_key_file=str(tmp_path / "secret"))
        stamps = [client.set(name, name).time_stamp for name in ("w/stays", "w/goes")]
        tab = open_tab(node)
        shows(tab, "w/", "w/goes", "w/stays")
        client.retract(floor_id(NAME, "w/goes", max(stamps)))
        shows(tab, "w/", "w/stays")
        tab.close()


def test_a_used_id_gets_a_new_value(node, tab):
    tab.refusals = True
    for raw, is_value in (("20", False), ("20", False), ("21", True), ("20", True), ("20", True)):
        assert tab.post(raw, "garden/temp").startswith("New value of garden/temp.") == is_value
        assert node.get("/v1/series/garden/temp")["raw"] == raw
    node.ask("DELETE", "/v1/series/garden/temp")
    tab.post("22", "garden/temp")
    shows(tab, "garden/temp", "22")
    tab.refusals = False


def test_a_text_that_is_typed_during_a_post_stays(tab):
    page, held = tab.page, []
    page.route("**/v1/records?wait=*", lambda route: held.append(route), times=1)
    tab.open_form()
    page.fill("#post-raw", "first")
    page.click("#post-send")
    wait_until(lambda: page.evaluate("true") and bool(held), "the page posts")
    page.fill("#post-raw", "second")
    held[0].continue_()
    expect(page.locator("#post-result")).to_contain_text("1/1 node")
    expect(page.locator("#post-raw")).to_have_value("second")
