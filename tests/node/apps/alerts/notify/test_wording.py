"""The words that destinations get, and those that users get about destinations."""

import json
import re
from base64 import b64encode
from urllib.parse import quote

import pytest

from node.apps.alerts.notify import advice
from node.apps.alerts.notify.message import Message, stand_ins, summary
from node.apps.alerts.notify.refusals import REASON_CHARS_MAX, reason_in
from node.apps.alerts.notify.rule import Rule
from node.apps.alerts.notify.services import Content, Limits, Service, fitted, service_of, with_options

TOKEN = "AAHdq-TcvCH1vGW_JxfSeofSAs0K5PALDsaw"
URL = f"https://bob:hunter@chat.test/bot123456789:{TOKEN}/send?key=opensesame"


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        (
            {"code": 42908, "error": "limit reached: daily message quota reached"},
            "limit reached: daily message quota reached",
        ),
        ({"error": "Unauthorized", "errorDescription": "a valid token is needed"}, "a valid token is needed"),
        ({"errors": ["user is invalid", "so is the app"]}, "user is invalid; so is the app"),
        ({"error": {"message": "no\r\n\x1b[31msuch\x07 \u202eroom"}}, "no such room"),
        ({"other": "field"}, ""),
        ("invalid_payload\n", "invalid_payload"),
        ("<html>a page</html>", ""),
        ('{"error": "cut of', ""),
        ("word " * 1_000, ("word " * 24)[: REASON_CHARS_MAX - 1] + "…"),
    ],
)
def test_a_reason_is_one_short_line(body, reason):
    text = body if isinstance(body, str) else json.dumps(body)
    assert reason_in(text.encode(), URL) == reason


@pytest.mark.parametrize(
    "quoted",
    [
        URL,
        quote(URL, safe=""),
        quote(quote(TOKEN + ":hunter", safe=""), safe=""),
        f"x{TOKEN.upper()}y",
        TOKEN[:12],
        "hun\x00ter",
        "Basic " + b64encode(b"bob:hunter").decode(),
        "key=opensesame",
    ],
)
def test_a_reason_has_no_part_of_the_url(quoted):
    reason = reason_in(f"no route for {quoted} here".encode(), URL)
    assert re.fullmatch(r"no route for (Basic |key=)?\.\.\.=* here", reason)


@pytest.mark.parametrize(
    ("url", "priority", "is_recovery", "added"),
    [
        ("pover://u@t", 5, False, "?priority=high"),
        ("ntfys://a.test/t?auth=x", 5, False, "&priority=max"),
        ("gotify://a.test/t", 1, False, "?priority=low"),
        ("pover://u@t?priority=low", 5, False, ""),
        ("pover://u@t?priority=high", 3, True, ""),
        ("pover://u@t?priority=2", 3, True, "&priority=normal"),
        ("discord://1/t?format=text", 5, False, "&fields=no"),
        ("discord://1/t?flags=4", 5, False, ""),
        ("discord://1/t?tts=yes", 5, False, ""),
        ("tgram://t/1", 5, True, ""),
    ],
)
def test_the_url_wins_over_the_priority_of_a_message(url, priority, is_recovery, added):
    assert with_options(url, priority, is_recovery=is_recovery) == url + added


@pytest.mark.parametrize("limits", [Limits(80, 160, True), Limits(250, 1_024), Limits(250, 2_000, True)])
@pytest.mark.parametrize("service", [Service(), service_of("discord://")])
@pytest.mark.parametrize("link", ["https://a.test/x_y", "https://a.test/" + "x" * 2_000])
def test_title_text_and_link_fit_together(limits, service, link):
    content = Content("*" * 200, f"failed\n{'*' * 980}the end", link, keeps_end=True)
    title, text = fitted(content, service, limits, is_mail=False)
    assert 0 < len(title) <= limits.title_chars
    assert len(f"{title}\r\n{text}" if limits.is_shared else text) <= limits.text_chars
    assert text.startswith("failed\n")
    assert text.endswith("the end" if len(link) > 2_000 else f"the end\n{link}")


def test_discord_gets_no_mention_list_or_masked_link():
    content = Content("", "- me@here <@12>\n1. [a](https://a.test/@b_c)")
    _, text = fitted(content, service_of("discord://"), Limits(250, 2_000), is_mail=False)
    assert text == "\\- me@\u200bhere \\<@\u200b12\\>\n1\\. \\[a\\](https://a.test/%40b_c)"


def test_a_stand_in_says_what_happened_to_what():
    failed = Message(
        "1", "Cooling", "room/cooling failed: 2\nlog", 4, ("x", "command-failed"), "", "room/cooling"
    )
    short, bare = stand_ins(failed)
    assert (short.title, short.text) == ("Cooling", "room/cooling failed: 2 (the rest was refused)")
    assert (bare.title, bare.text) == ("", "room/cooling failed (its text was refused)")
    assert bare.is_problem
    assert bare.priority == 4


def test_a_summary_is_a_problem_if_any_part_is_and_a_recovery_only_if_all_are():
    down, back, other = (Message("1", "", "x", 5, (tag,)) for tag in ("node-down", "recovered", "door"))
    assert summary("s", [back, down], 2).is_problem
    assert summary("s", [back, back], 2).loudness == 4
    assert summary("s", [back, other], 2).loudness == 5


def warnings(url, alarms=(), answers_as_ntfy=False, others=(), **fields):
    rules = [Rule("phone", other, 0) for other in others]
    return list(advice.warnings(Rule("x", url, 0, **fields), alarms, rules, answers_as_ntfy=answers_as_ntfy))


BEAT = {"every_ms": 900_000}
BEAT_LINE = "--every 15m 'ntfy+https://ntfy.sh/OTHER_TOPIC/house?in=45m'"


@pytest.mark.parametrize(
    ("url", "settings", "found", "line"),
    [
        ("ntfy+https://ntfy.sh/hidden/house", BEAT, "has no delay", BEAT_LINE),
        ("ntfy+https://ntfy.sh/hidden?in=10s", BEAT, "not longer than --every", BEAT_LINE),
        ("ntfy+https://ntfy.sh/hidden?Delay=15+min", BEAT, "not longer than --every", BEAT_LINE),
        ("https://ntfy.sh/hidden?in=45m", BEAT, "replaces the one before", BEAT_LINE),
        ("tgram://hidden/1", BEAT, "shows each heartbeat", BEAT_LINE),
        (
            "https://ntfy.sh/hidden",
            {"prefixes": ("a/",)},
            "raw JSON",
            "--prefix a/ ntfy+https://ntfy.sh/TOPIC",
        ),
        ("http://a.test:81/hidden", {"answers_as_ntfy": True}, "raw JSON", "ntfy+http://a.test:81/TOPIC"),
        ("https://hooks.slack.com/services/T/B/hidden", {}, "Slack", "slack://T000/B000/XXXX"),
        ("https://discord.com/api/webhooks/1/hidden", {}, "Discord", "discord://WEBHOOK_ID/WEBHOOK_TOKEN"),
        ("tgram://hidden/1", {"min_priority": 4, "alarms": [("a", 3)]}, "no alarm of a check", "URL"),
        (
            "ntfy+https://ntfy.sh/hidden/house?in=45m",
            BEAT | {"others": ["ntfy+https://ntfy.sh/hidden"]},
            "shares its topic with phone",
            BEAT_LINE,
        ),
        ("ntfy+https://ntfy.sh/hidden/house", {}, "without a sound", "ntfy+https://ntfy.sh/TOPIC"),
        ("tgram://1:hidden/", {}, "names no chat", "tgram://BOT_TOKEN/CHAT_ID"),
        ("telegram://bot1%3Ahidden?silent=yes", {}, "names no chat", "tgram://BOT_TOKEN/CHAT_ID"),
        ("matrixs://me:hidden@a.test/#room", {}, "logs in", "'matrixs://ACCESS_TOKEN@HOST/#ROOM'"),
        ("matrix://a.test/#room?user=me&pass=hidden", {}, "logs in", "'matrix://ACCESS_TOKEN@HOST/#ROOM'"),
    ],
)
def test_a_wrong_set_up_is_named_with_the_line_to_type(url, settings, found, line):
    (warning,) = warnings(url, **settings)
    sentence, *commands = warning.splitlines()
    assert found in sentence
    assert commands == ["dayfly notify remove x", f"dayfly notify add x {line}"]
    assert "hidden" not in warning


@pytest.mark.parametrize(
    ("url", "settings"),
    [
        ("ntfy+https://ntfy.sh/t?in=45m", BEAT),
        ("https://ntfy.sh/t/house?in=45m", BEAT),
        ("https://hc-ping.com/1", BEAT),
        ("ntfy+https://ntfy.sh/t/house?in=45m", BEAT | {"others": ["ntfy+https://ntfy.sh/alerts"]}),
        ("tgram://1:t/?to=111", {}),
        ("matrixs://token@a.test:8448/@me:a.test", {}),
        ("matrixs://me:token@a.test?mode=slack", {}),
        ("https://hooks.slack.com/triggers/T/1/x", {}),
        ("tgram://t/1", {"min_priority": 4, "alarms": [("a", 3), ("b", 4)]}),
        ("tgram://t/1", {"min_priority": 4, "prefixes": ("alerts/",), "alarms": [("a", 3)]}),
    ],
)
def test_a_right_set_up_gets_no_warning(url, settings):
    assert warnings(url, **settings) == []


def test_the_failed_test_of_a_chats_own_url_names_the_right_one():
    fix = advice.native_url_fix(Rule("x", "https://hooks.slack.com/services/T/B/hidden", 0))
    assert fix.endswith("\ndayfly notify add x slack://T000/B000/XXXX")


def test_only_a_password_with_special_characters_needs_encoding():
    for url in (
        "ntfy+https://bob:pa#ss@a.test/t",
        "mailtos://bob:p@s#s@a.test",
        "mailtos://a.test?pass=a&b&to=c",
    ):
        assert "%23" in advice.encoding_fix(url)
    for url in (
        "mailtos://a.test:587?user=a@b.test&pass=x&to=c",
        "tgram://1:t/@room",
        "http://b:p@a.test:1/@me",
    ):
        assert advice.encoding_fix(url) == ""
