"""`dayfly notify` and doctor's findings on rules, with real nodes and a receiver on loopback."""

import json

import pytest

from tests.api.nodes import lone_node
from tests.certificates import make_certificate
from tests.dayfly.cli.owner import key, run  # noqa: F401 - fixtures
from tests.dayfly.cli.receivers import SECRET, receiver  # noqa: F401 - a fixture
from tests.dayfly.commands import PATIENT, dayfly
from tests.node.apps.alerts.notify.mock_services import HOSTS, TOKEN, URLS, mock_services
from tests.processes import cluster, wait_until

# ruff: noqa: F811
pytestmark = pytest.mark.heavy


@pytest.fixture
def notify(run):
    def checked(*arguments):
        done = run("notify", *arguments)
        assert SECRET not in done.out + done.err
        done.err = " ".join(done.err.split())
        return done

    return checked


def doctor(run, node):
    found = run("doctor", "--no-multicast", "--http", node.url).lines
    return " ".join(each["found"] for each in found if each["check"] == "notify")


def test_a_rule_holds_for_the_cluster_and_a_broken_way_out_is_loud(run, notify, key, receiver, tmp_path):
    with cluster("--key-file", key, "--down-after", "5m") as nodes:
        nodes.constants |= PATIENT
        a, b = (nodes.add("--name", name, "--data-dir", str(tmp_path / name)) for name in "ab")
        nodes.wait_linked()
        wait_until(lambda: "the alarms of nodes/a and nodes/b" in doctor(run, a), "doctor misses a rule")
        add = ["notify", "add", "hook", "-", "--node", "a"]
        added = dayfly(*add, stdin=receiver.url("good").encode(), XDG_STATE_HOME=str(tmp_path / "state"))
        assert (added.code, added.lines[0]["new"], receiver.count("good", "a test")) == (0, True, 1)
        wait_until(lambda: not doctor(run, b), "both nodes are in line")
        assert not notify("add", "hook", receiver.url("good"), "--no-test", "--node", "b").lines[0]["new"]
        assert "other settings" in notify("add", "hook", receiver.url("other"), "--node", "b").err
        (rule,) = notify("list", "--node", "b").lines
        assert (rule["url"], rule["state"], len(rule["nodes"])) == (receiver.origin, "up", 2)
        tested = notify("test", "hook", "--node", "b")
        assert (tested.code, [receiver.count("good", f"sent by {name}") for name in "ab"]) == (0, [1, 1])

        assert notify("add", "chat", receiver.url("broken"), "--no-test", "--node", "a").code == 0
        tested = notify("test", "chat", "--node", "a")
        assert (tested.code, {"503" in each["error"] for each in tested.lines[0]["nodes"]}) == (1, {True})
        assert "the destination chat fails" in notify("list", "--node", "a").err
        assert "the destination chat fails" in doctor(run, a)
        metrics = a.ask("GET", "/metrics").body.decode()
        assert 'dayfly_notify_failing{rule="chat"} 1' in metrics
        assert 'dayfly_notify_nodes{rule="chat"} 2' in metrics

        b.kill()
        removed = notify("remove", "chat", "--node", "a")
        assert (removed.code, removed.lines[0]["unconfirmed"]) == (4, ["b"])
        wait_until(lambda: "only a can serve the destination hook" in doctor(run, a), "doctor misses b")
        assert "a is the only watched machine that can send" in notify("list").err
        assert SECRET not in a.log.read_text() + b.log.read_text() + metrics


def test_after_a_refused_text_ntfy_gets_the_name_and_a_webhook_waits_for_the_record(notify, key, receiver):
    def hook():
        (rule,) = (each for each in notify("list").lines if each["name"] == "hook")
        return rule["state"], rule["waiting"], "413" in rule["last_error"]

    receiver.banned = ("bulky",)
    with lone_node("--key-file", key) as node:
        node.wait_ready()
        for name, scheme in (("phone", "ntfy+"), ("hook", "")):
            assert notify("add", name, scheme + receiver.url(name), "--no-test").code == 0
        assert node.ask("PUT", "/v1/series/alerts/disk", b"bulky").status < 300
        wait_until(lambda: receiver.count("phone", "alerts/disk (its text was refused)"), "the name arrives")
        wait_until(lambda: receiver.count("hook", "") or hook() == ("failing", 1, True), "the hook fails")
        assert not receiver.count("hook", "")
        receiver.banned = ()
        wait_until(lambda: hook()[:2] == ("up", 0), "the record is sent")
        assert [receiver.count(name, "") for name in ("phone", "hook")] == [1, 1]
        assert receiver.count("hook", '"raw":"bulky"') == 1


def test_a_refused_rule_is_not_stored(notify, key, receiver):
    """That includes a destination whose test comes back, because it would feed its own cluster."""
    good = receiver.url("good")
    with lone_node() as node:
        node.wait_ready()
        assert "no cluster key" in notify("add", "x", good).err
    with lone_node("--key-file", key) as node:
        wait_until(lambda: node.ask("GET", "/readyz").status == 200, "the node is ready")
        for reason, *arguments in (
            ("a destination's name", good, "x"),
            ("one NAME and one URL", "my", "phone", good),
            ("URL", "x", f"http:/{SECRET}"),
            ("leave it out", "x", f"file:{good}"),
            ("nothing", "x", f"nothing://{SECRET}"),
            ("at least 10s", "x", good, "--every", "9s"),
            ("gets no records", "x", good, "--every", "1m", "--prefix", "a/"),
            ("not a priority", "x", good, "--min-priority", "loud"),
            ("whsec_", "x", good, "--secret", f"!{SECRET}", "--no-test"),
            ("503", "x", receiver.url("broken")),
            ("would loop", "x", f"ntfy+{node.url}/alerts", "--min-priority", "high"),
            ("would loop", "x", f"{node.url}/in", "--prefix", "in/"),
        ):
            refused = notify("add", *arguments)
            assert refused.code in (1, 2), refused.err
            assert reason in refused.err, refused.err
        assert (notify("list").lines, receiver.count("good", "")) == ([], 0)
        assert [notify(verb, "x").code for verb in ("test", "remove")] == [1, 1]
        assert node.ask("PUT", "/v1/notify/x", json.dumps({"url": good})).status == 401


def test_a_receiver_that_hangs_delays_no_post_and_no_other_rule(notify, key, receiver):
    with lone_node("--key-file", key) as node:
        wait_until(lambda: node.ask("GET", "/readyz").status == 200, "the node is ready")
        for name in ("hangs", "good"):
            assert notify("add", name, receiver.url(name), "--no-test").code == 0
        node.ask("POST", "/alerts", "first")
        wait_until(lambda: receiver.count("hangs", "first"), "a request hangs")
        assert node.ask("POST", "/alerts", "second").status == 200
        wait_until(lambda: receiver.count("good", "second"), "the other rule goes on")
        (hangs,) = (rule for rule in notify("list").lines if rule["name"] == "hangs")
        assert (hangs["waiting"], hangs["last_error"]) == (2, "")  # the first request is still open
        assert hangs["reason"] == "sending"
        receiver.released.set()
        wait_until(lambda: receiver.count("hangs", "second"), "the receiver gets the rest")


def test_if_missing_tests_only_a_new_destination(notify, key, receiver):
    add = ("add", "outside", receiver.url("good"), "--every", "1h", "--if-missing")
    with lone_node("--key-file", key) as node:
        node.wait_ready()
        assert notify(*add).lines[0]["tested"]
        assert not notify(*add).lines[0]["tested"]
        assert receiver.count("good", "This is a test") == 1


def test_a_dead_recipient_floods_nobody_and_no_refusal_shows_a_secret(
    run, notify, key, tmp_path, monkeypatch
):
    def said():
        """Return all that the node and its commands say about destinations."""
        texts = [node.ask("GET", path).body.decode() for path in ("/v1/status", "/v1/warnings", "/metrics")]
        for done in (notify("list"), notify("test", "chat"), run("status", "--node", node.url)):
            texts.append(done.out + done.err)
        return "\n".join([*texts, doctor(run, node), node.log.read_text()])

    with mock_services(*make_certificate(tmp_path, hosts=HOSTS)) as mocks:
        for name, value in mocks.environment.items():
            monkeypatch.setenv(name, value)
        url = f"{URLS['telegram']}/222"
        with lone_node("--key-file", key) as node:
            node.wait_ready()
            assert notify("add", "chat", url, "--no-test").code == 0
            for count, text in enumerate(("UPS on battery", "UPS on mains"), 1):
                assert node.ask("PUT", f"/v1/series/alerts/ups{count}", text).status < 300
                wait_until(lambda count=count: len(mocks.shown) >= count, "the living chat has it")
            wait_until(lambda: notify("list").lines[0]["waiting"] == 0, "nothing waits")
            assert [each["text"] for each in mocks.shown] == ["UPS on battery", "UPS on mains"]
            assert "a recipient of the destination chat gets no alerts" in notify("list").err
            assert "bot was blocked" in run("status", "--node", node.url).out

            mocks.refusal = 401, {"description": f"no bot at {url}, /bot123456789:{TOKEN}/sendMessage"}
            assert "no bot at ..." in notify("test", "chat").out
            node.wait_logged("no bot at ...")
            assert TOKEN[:8] not in said()


def test_a_wrong_set_up_is_noticed_and_a_removed_heartbeat_says_if_it_rings(notify, key, receiver):
    with lone_node("--key-file", key) as node:
        node.wait_ready()
        refused = notify("add", "phone", f"ntfy+http://bob:pa#{SECRET}@127.0.0.1:1/topic")
        assert "percent-encode the password" in refused.err

        added = notify("add", "phone", receiver.url("ntfy"))
        assert added.code == 0
        assert f"dayfly notify add phone ntfy+{receiver.origin}/TOPIC" in added.err

        assert "will ring" not in notify("add", "outside", "--every", "5m", receiver.url("ping")).err
        assert "will ring" in notify("remove", "outside").err
        notify("add", "house", "--every", "5m", f"ntfy+{receiver.url('dark')}?in=15m")
        assert "will ring" not in notify("remove", "house").err
        assert receiver.deleted == [f"/dark/{SECRET}?in=15m"]
