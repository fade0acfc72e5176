"""What `PUT /v1/notify` stores, and which alarms count as forwarded. No test here sends to the URL."""

import json
import secrets

import pytest

from api.apps.notify import adding, views
from api.errors import Problem
from cluster.engine.contacts import WAKING_S, Contacts
from node.apps.alerts.notify.context import ClusterState
from node.apps.alerts.notify.rule import RULES_MAX, Rule
from node.schema.notify import NewRule, RuleView, SenderView
from tests.api.access.sites import ADMIN, ready, site  # noqa: F401 - a fixture

RULE = {"url": "http://127.0.0.1:1/hook", "test": False}


@pytest.fixture
def key_file(tmp_path, monkeypatch):
    monkeypatch.setattr(adding, "JOIN_S", 0)  # these nodes never join a line
    (file := tmp_path / "key").write_text("dayfly1:" + secrets.token_urlsafe(32))
    file.chmod(0o600)
    return str(file)


@pytest.mark.heavy
async def test_a_rule_is_as_old_as_the_slowest_clock_and_their_number_is_limited(key_file, monkeypatch):
    async with site(key_file=key_file) as it:
        monkeypatch.setattr(it.node.cluster, "least_offsets_ms", lambda: [5_000, -50_000])
        before_ms = it.node.wall_ms()
        for number in (*range(RULES_MAX), 0):
            assert await it.status(ADMIN, f"PUT /v1/notify/r{number}", RULE) == 200
        (rule,) = adding.rules_named(it.node, "r0").values()
        assert before_ms <= rule.created + 50_000 <= it.node.wall_ms()
        assert b"has 64 destinations" in (await it.ask(ADMIN, "PUT /v1/notify/more", RULE)).body


async def test_a_check_is_named_until_a_rule_takes_its_alarm(key_file):
    async with site(key_file=key_file) as it:
        assert await it.status(ADMIN, "PUT /v1/series/jobs/a?in=1h&back=back", "alarm") < 300
        for name, filters, is_named in (
            ("elsewhere", {"prefixes": ["other/"]}, True),
            ("loud", {"min_priority": "max"}, True),
            ("beat", {"every": "5m"}, True),
            ("jobs", {"prefixes": ["jobs/"]}, False),
        ):
            assert await it.status(ADMIN, f"PUT /v1/notify/{name}", RULE | filters) == 200
            it.node.forwarder.follow(has_key=True)
            warnings = json.dumps(await it.get_json(ADMIN, "/v1/warnings"))
            assert ("the alarms of jobs/a" in warnings) == is_named, name


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("awake_s", "cannot_send", "expected", "reason"),
    [
        (10, "", (False, "hook not sending yet", "up"), "catching-up"),
        (WAKING_S + 1, "", (True, "Nothing is watched yet", "up"), "idle"),
        (WAKING_S + 1, "no Apprise", (False, "hook failing", "failing"), "cannot-send"),
    ],
)
async def test_a_rule_that_waits_for_an_absent_machine_neither_fails_nor_is_fine(
    key_file, awake_s, cannot_send, expected, reason
):
    async with site(key_file=key_file) as it:
        assert await it.status(ADMIN, "PUT /v1/notify/hook", RULE) == 200
        forwarder, now = it.node.forwarder, it.node.now()
        forwarder.follow(has_key=True)
        (sender,) = forwarder.senders.values()
        sender.cannot_send = cannot_send
        contacts = Contacts(now.s - awake_s, now.s - awake_s, [], unheard=True, relayed=False)
        forwarder.tick(ClusterState(contacts, (), is_ready=True, is_roaming=False), now)
        status = await it.get_json(ADMIN, "/v1/status")
        assert (status["ok"], status["summary"], status["destinations"][0]["state"]) == expected
        assert all("up to 60 s" in each["fix"] for each in status["warnings"]) == (awake_s < WAKING_S)
        assert status["warnings"]
        (rule,) = (await it.get_json(ADMIN, "/v1/notify"))["rules"]
        assert rule["reason"] == reason


async def test_a_node_without_a_key_follows_no_rule_of_the_registry():
    """Without a key, any stranger could add a destination and have all records copied to it."""
    async with site() as it:
        registry = it.node.cluster.registry
        entry = registry.table.edit("rule/a", Rule("planted", RULE["url"], 0), it.node.wall_ms())
        assert registry.table.merge(entry, bounded=True)
        for has_key in (False, True):
            it.node.forwarder.follow(has_key=has_key)
            assert bool(it.node.forwarder.senders) == has_key


async def test_nodes_that_cannot_sign_refuse_rules(key_file, tmp_path):
    keys = tmp_path / "publishers"
    keys.write_text("dayfly-public1:alerts:4G3e3WCvRGUMAykqMDRG-_TDTffbtNuL1374zye_VZc\n")
    async with site(key_file=key_file, validator="ed25519", validator_key_file=str(keys)) as it:
        answer = await it.ask(ADMIN, "PUT /v1/notify/x", RULE)
        assert answer.status == 409
        assert b"ed25519" in answer.body
        assert adding.rules_named(it.node, "x") == {}


def test_an_old_error_is_named_with_the_test_that_clears_it():
    nodes = [SenderView("a", ""), SenderView("b", "timed out")]
    (warning,) = views._of_rule(RuleView("x", "", [], 1, 0, "up", "a", nodes, 0, 2, "timed out", 1))
    assert "last try (b: timed out)" in warning.found
    assert "notify test x" in warning.fix


async def test_the_size_of_a_url_is_checked_before_any_pattern_reads_it(key_file):
    async with site(key_file=key_file) as it:
        with pytest.raises(Problem, match="must fit into"):
            await adding.add_rule(it.node, "hook", NewRule("https://a b:" + "#" * 20_000))


async def test_a_list_in_one_prefix_is_kept_with_a_warning(key_file):
    async with site(key_file=key_file) as it:
        added = await adding.add_rule(it.node, "hook", NewRule(**RULE, prefixes=["alerts/,b/"]))
        assert added.rule.prefixes == ["alerts/,b/"]
        assert added.warnings[0].endswith("write --prefix alerts/ --prefix b/")


async def test_a_name_without_a_topic_gets_no_warning_if_a_destination_takes_its_alarms(key_file):
    async with site(key_file=key_file) as it:
        assert await it.status(ADMIN, "PUT /v1/notify/phone", RULE | {"prefixes": ["log"]}) == 200
        it.node.forwarder.follow(has_key=True)
        assert b"no phone" not in (await it.ask(ADMIN, "PUT /v1/series/logrotate?in=1h&back=b", "x")).body
        assert b"no phone" in (await it.ask(ADMIN, "PUT /v1/series/scrub?in=1h&back=b", "x")).body


async def test_a_change_of_a_destination_is_not_acknowledged_while_it_cannot_be_saved(key_file, monkeypatch):
    async def cannot():
        return "the disk is full"

    async with site(key_file=key_file) as it:
        monkeypatch.setattr(it.node.cluster.registry, "wait_until_saved", cannot)
        assert await it.status(ADMIN, "PUT /v1/notify/hook", RULE) == 507
        assert await it.status(ADMIN, "DELETE /v1/notify/hook") == 507
