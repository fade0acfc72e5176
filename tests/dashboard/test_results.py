"""The page shows what a post or a retraction did, and asks before it does more than the person meant."""

import shlex
import signal
import subprocess

import pytest
from playwright.sync_api import expect

from cluster.keys.cluster_key import ClusterKey
from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import single
from tests.dashboard.login import admin, log_in
from tests.dashboard.tab import FOLLOWS_MS, Tab
from tests.dashboard.uploads import drop
from tests.dayfly.commands import dayfly
from tests.processes import cluster, free_port, wait_until

pytestmark = pytest.mark.heavy

PHONE = 375


@pytest.fixture(scope="module", name="node")
def own_node(browser):
    with single("--encoders", "0") as node:
        yield node


@pytest.fixture
def tab(node, open_tab):
    tab = open_tab(node)
    tab.refusals = True
    return tab


def put(node, target, *raws, **headers):
    for raw in raws:
        answer = node.ask("PUT", f"/v1/series/{target}", raw, **headers)
        assert answer.status == 201, answer.body


def entry(node, name):
    return node.get(f"/v1/series?prefix={name}")["series"][0]


def fill(tab, raw, id):
    tab.open_form()
    tab.page.fill("#post-raw", raw)
    tab.page.fill("#post-id", id)


def press(tab, dialog, button):
    tab.page.locator(dialog).get_by_role("button", name=button, exact=True).click()


def test_a_post_asks_before_it_cancels_a_scheduled_message(node, tab):
    page = tab.page
    node.post("on", "pump/state")
    put(node, "pump/state?in=2h", "off")
    fill(tab, "half", "pump/state")
    page.click("#post-send")
    expect(page.locator("#replace")).to_contain_text("“off”, which is due at")
    assert violations(tab) == []
    press(tab, "#replace", "Keep it")
    expect(page.locator("#post-result")).to_have_text("Nothing was posted.")
    assert entry(node, "pump/state")["plan"]["raw"] == "off"
    assert node.get("/v1/series/pump/state")["raw"] == "on"

    page.click("#post-send")
    expect(page.locator("#replace")).to_be_visible()
    put(node, "pump/state?in=3h", "drain")
    press(tab, "#replace", "Post and cancel it")
    expect(page.locator("#replace[open]")).to_contain_text("“drain”")
    press(tab, "#replace", "Post and cancel it")
    expect(page.locator("#post-result")).to_contain_text("The scheduled message is cancelled.")
    after = entry(node, "pump/state")
    assert (after["plan"], after["newest"]["raw"]) == (None, "half")


def test_a_text_for_a_name_with_values_is_a_value_and_a_report(node, tab):
    assert node.ask("PUT", "/v1/checks/lab/air?in=10s&values=1", "").status < 300
    put(node, "lab/air", "400")
    wait_until(lambda: entry(node, "lab/air")["check"]["state"] == "late", "the check is late")
    assert tab.post("410", "lab/air").startswith("New value of lab/air.")
    after = entry(node, "lab/air")
    assert after["check"]["last_report"] >= after["newest"]["time_stamp"]
    assert (after["newest"]["raw"], after["newest"]["attributes"]) == ("410", {"series": "air"})
    node.ask("DELETE", "/v1/series/lab/air")


def test_a_token_that_only_posts_replaces_no_file_and_is_asked_too(browser, tmp_path):
    (key := tmp_path / "key").touch(0o600)
    key.write_text(ClusterKey(b"r" * 32).line)
    with single("--key-file", str(key), "--private") as node, browser.new_context() as context:
        secret = admin(node, "POST", "/v1/admin/tokens", name="drop", post=["inbox/"])["token"]
        owner = admin(node, "POST", "/v1/admin/tokens", name="owner", post=["*"], read=["*"])["token"]
        as_owner = {"authorization": f"Bearer {owner}"}
        assert node.ask("PUT", "/v1/files/inbox/report.pdf", "%PDF", **as_owner).status == 201
        put(node, "inbox/later?in=1h", "secret words", **as_owner)
        tab = Tab(context.new_page(), node.url)
        tab.page.goto(node.url)
        log_in(tab.page, secret)
        tab.follows()
        assert "is a file" in tab.post("hi", "inbox/report.pdf")
        assert node.ask("GET", "/v1/files/inbox/report.pdf", **as_owner).body == b"%PDF"
        fill(tab, "now", "inbox/later")
        tab.page.click("#post-send")
        expect(tab.page.locator("#replace[open]")).to_contain_text(
            "the message that is scheduled under this name"
        )
        press(tab, "#replace", "Post and cancel it")
        expect(tab.page.locator("#post-result")).to_contain_text("The scheduled message is cancelled.")


@pytest.mark.parametrize("width", [PHONE, 1000])
def test_the_result_of_a_retraction_is_in_view(node, open_tab, width):
    for number in range(24):
        node.post("line\n" * 5, f"far{width}/{number:02}")
    tab = open_tab(node, width=width)
    tab.row(f"far{width}/12").locator(".retract").click()
    press(tab, "#retract", "Retract")
    result = tab.page.locator("#feed-result")
    expect(result).to_contain_text("Retracted on 1/1 node")
    expect(result).to_be_in_viewport(ratio=0.99)
    is_on_top = """result => {
        const { x, y, width, height } = result.getBoundingClientRect();
        return [y + 2, y + height - 2].every(at => document.elementFromPoint(x + width / 2, at) === result);
    }"""
    assert result.evaluate(is_on_top)


def test_cancel_says_that_the_name_has_another_message_now(node, tab):
    put(node, "home/call?in=1h", "first")
    tab.page.get_by_role("button", name="Cancel home/call").click()
    put(node, "home/call?in=2h", "second")
    press(tab, "#message-action", "Cancel the message")
    result = tab.page.locator("#message-action[open] .result")
    expect(result).to_contain_text("Nothing was cancelled")
    expect(result).to_contain_text("“second”")
    assert entry(node, "home/call")["plan"]["raw"] == "second"


def test_cancel_leaves_a_message_that_has_been_posted(node, tab):
    plan = node.ask("PUT", "/v1/series/home/eggs?in=10s", "boiled").json()
    # The panel keeps the message, however late the browser asks.
    waiting = {"series": [{"name": "home/eggs", "plan": plan}], "more": False}
    tab.page.route("**/v1/series?waiting=*", lambda route: route.fulfill(json=waiting))
    tab.page.get_by_role("button", name="Cancel home/eggs").click()
    wait_until(lambda: entry(node, "home/eggs")["newest"], "the message is posted")
    press(tab, "#message-action", "Cancel the message")
    expect(tab.page.locator("#message-action[open] .result")).to_contain_text("It was posted at")
    assert node.get("/v1/series/home/eggs")["raw"] == "boiled"


def test_cancel_says_what_happened_while_its_request_was_on_the_way(node, tab):
    page, held = tab.page, []
    put(node, "home/oven?in=1h", "first")
    page.route("**/v1/records/home*", lambda route: held.append(route), times=1)
    page.get_by_role("button", name="Cancel home/oven").click()
    press(tab, "#message-action", "Cancel the message")
    wait_until(lambda: page.evaluate("true") and bool(held), "the page cancels")
    put(node, "home/oven?in=2h", "second")
    held[0].continue_()
    expect(page.locator("#message-action[open] .result")).to_contain_text("“second”")


def test_a_second_press_leaves_the_success(tab):
    success = tab.post("once")
    tab.page.click("#post-send")
    assert (success[:8], tab.page.inner_text("#post-result")) == ("1/1 node", success)
    assert tab.post("", "only/an-id") == "Type a text to post."


def test_the_lines_for_a_terminal_work_with_a_used_id(node, tab):
    node.post("first", "shell/used")
    fill(tab, "by curl", "shell/used")
    subprocess.run(["bash", "-c", tab.page.text_content("#post-curl")], check=True, capture_output=True)
    assert node.get("/v1/series/shell/used")["raw"] == "by curl"
    for raw, id in (("by the command", "shell/used"), ("-5", "-dash")):
        fill(tab, raw, id)
        assert dayfly(*shlex.split(tab.page.text_content("#post-cli"))[1:]).code == 0
        assert node.get(f"/v1/series/{id}")["raw"] == raw


def test_spaces_around_an_id_are_dropped(node, tab):
    tab.post("open", "hall/door")
    assert tab.post("shut", " hall/door ").startswith("New value of hall/door.")
    assert node.get("/v1/series/hall/door")["raw"] == "shut"


def test_a_retraction_stops_calling_a_node_lost_once_it_is_back(open_tab):
    with cluster() as c:
        node, desk = (c.add("--name", name, "--peer", f"127.0.0.1:{free_port()}") for name in ("pi", "desk"))
        c.wait_linked()
        node.post("a password", "keys/1")
        tab = open_tab(node)
        desk.kill()
        expect(tab.page.locator("#line")).not_to_contain_text("in sync")
        tab.row("keys/1").locator(".retract").click()
        press(tab, "#retract", "Retract")
        result = tab.page.locator("#feed-result")
        expect(result).to_contain_text("desk is lost, and may still serve it")
        desk.start().wait_ready()
        expect(result).not_to_contain_text("lost")
        tab.close()


def test_a_post_and_a_retraction_give_up_on_a_frozen_node(open_tab):
    with single() as node:
        node.post("text", "frozen/1")
        tab = open_tab(node)
        tab.console_counts = False
        tab.row("frozen/1").locator(".retract").click()
        expect(tab.page.locator("#retract-one")).to_be_visible()
        node.signal(signal.SIGSTOP)
        try:
            press(tab, "#retract", "Retract")
            fill(tab, "into the void", "")
            tab.page.click("#post-send")
            for result in ("#post-result", "#feed-result"):
                expect(tab.page.locator(result)).to_contain_text("may or may not", timeout=4 * FOLLOWS_MS)
            expect(tab.page.locator("#post-raw")).to_have_value("into the void")
        finally:
            node.signal(signal.SIGCONT)
        tab.close()


def test_the_dialog_of_a_value_retracts_it_and_shows_the_result(node, open_tab):
    put(node, "attic/temp", "1", "2", "99")
    tab = open_tab(node, width=PHONE).open("/#name=attic/temp")
    tab.refusals = True
    press(tab, "#history", "Retract")
    press(tab, "#retract", "Only this one")
    result = tab.page.locator("#history .result")
    expect(result).to_contain_text("attic/temp is now “2”")
    expect(result).to_be_in_viewport()
    expect(tab.page.locator("#history .current")).to_have_text("2")
    assert violations(tab) == []
    press(tab, "#history", "Retract")
    press(tab, "#retract", "All 2 values")
    expect(result).to_contain_text("attic/temp has no value now")
    expect(tab.page.locator("#history").get_by_role("button", name="Retract")).to_have_count(0)


def test_a_retracted_video_that_is_sent_twice_is_one_file(node, tab):
    def ids_after_upload(count):
        drop(tab, "clip.mp4", 100)
        expect(tab.page.locator(".upload .result", has_text="on 1/1")).to_have_count(count)
        return [record["id"] for record in node.get("/v1/records?prefix=clip")["records"]]

    (first,) = ids_after_upload(1)
    assert node.ask("DELETE", f"/v1/files/{first}").status == 200
    (second,) = ids_after_upload(2)
    assert ids_after_upload(3) == [second]


def test_ending_a_check_names_the_machines_that_have_not_confirmed(open_tab, tmp_path):
    (key := tmp_path / "key").touch(0o600)
    key.write_text(ClusterKey(b"e" * 32).line)
    with cluster("--key-file", str(key)) as c:
        node = c.add("--name", "pi")
        nas = c.add("--name", "nas", "--data-dir", str(tmp_path / "nas"), "--down-after", "5m")
        laptop = c.add("--name", "laptop", "--data-dir", str(tmp_path / "laptop"))
        c.wait_linked()
        wait_until(lambda: len(node.get("/v1/status")["machines"]) == 3, "all are members")
        node.ask("PUT", "/v1/checks/backup?in=26h", "")
        nas.kill()
        laptop.kill()
        wait_until(lambda: not node.peers, "both are gone")
        tab = open_tab(node)
        tab.page.get_by_role("button", name="End backup").click()
        press(tab, "#check-action", "End")
        expect(tab.page.locator("#check-action[open] .result")).to_have_text(
            "Ended here, but not confirmed by nas, which may still ring. laptop learns of it when it is back."
        )
        tab.close()


def test_a_cancellation_that_a_node_has_not_confirmed_promises_nothing(node, tab):
    put(node, "home/slow?in=1h", "text")
    receipt = {"reach": {"ok": 1, "of": 2, "ms": 5000}}
    tab.page.route(
        "**/v1/records/home*", lambda route: route.fulfill(response=route.fetch(), status=202, json=receipt)
    )
    tab.page.get_by_role("button", name="Cancel home/slow").click()
    press(tab, "#message-action", "Cancel the message")
    expect(tab.page.locator("#message-action .result")).to_have_text(
        "Cancelled on 1/2 nodes. The others may still post it."
    )


@pytest.mark.parametrize("reach", [None, {"ok": 1, "of": 2, "ms": 5000}])
def test_a_value_that_peers_do_not_take_yet_is_not_promised_to_them(tab, reach):
    warning = "it is stamped 2h ahead of this node's clock, so other nodes take it only then"
    receipt = {"id": "ahead/1", "result": "stored", "warning": warning, **({"reach": reach} if reach else {})}
    tab.page.route("**/v1/series/ahead*", lambda route: route.fulfill(status=202, json=receipt))
    words = tab.post("1", "ahead/value")
    assert words.endswith("other nodes take it only then.")
    assert "nodes will" not in words
    expect(tab.page.locator("#post-result")).to_have_attribute("data-kind", "partial")


def test_the_dialog_of_a_value_says_that_the_node_may_lack_a_newer_one(node, tab):
    def behind(route):
        answer = route.fetch()
        route.fulfill(response=answer, headers={**answer.headers, "dayfly-incomplete": "behind"})

    put(node, "old/value", "1", "2")
    for path in ("series", "plots"):
        tab.page.route(f"**/v1/{path}/old*", behind)
    tab.open("/#name=old/value")
    expect(tab.page.locator("#history")).to_contain_text("This node lacks records, so this may be outdated.")
    expect(tab.page.locator("#history .chart")).to_be_visible()
    expect(tab.page.locator("#history .plot-note")).to_be_hidden()
    tab.page.unroute_all(behavior="ignoreErrors")
