"""No event and no answer is longer than ntfy's command can read."""

import json

import pytest
import trio

from api import HttpLimits
from api.apps.ntfy.messages import MessageEncoding
from api.feeds.encodings import RecordEvent
from tests.api.apps.ntfy.client import ask, events
from tests.api.live import live


def encoded(form, text, **attributes):
    record = RecordEvent("t/a", text, "", 1000, 2000, "ab" * 32, len(text.encode()), "", attributes)
    return MessageEncoding(form, ("t",), base_url="http://n").encode([record])


@pytest.mark.parametrize("form", ["json", "sse", "raw", "ws"])
@pytest.mark.parametrize("text", ["x" * 2**20, "\x01" * 70_000, "😀" * 17_000], ids=["x", "escaped", "emoji"])
def test_a_long_event_is_cut_and_links_to_the_whole_text(form, text):
    event = encoded(form, text, title='"' * 2000)
    assert 65_500 < len(event) <= 65_536
    assert b"The whole text: http://n/file/t/a.txt" in event


def test_an_event_keeps_its_text_up_to_the_last_byte():
    room = 65_536 - len(encoded("json", "x")) + 1
    assert json.loads(encoded("json", "x" * room))["message"] == "x" * room
    assert json.loads(encoded("json", "x" * (room + 1)))["attachment"]["size"] == room + 1


async def test_an_answer_is_cut_and_the_record_is_not():
    async with live() as node:
        for header, text in (
            ("Title: a", "é" * 2500),
            ("Title: " + '"' * 2030, "b"),
            ("Title: a", "c" * 80_000),
        ):
            answer = await ask(node, "POST", "/t", header, body=text.encode())
            assert answer.status == 200
            assert len(answer.body) <= 4096
            assert json.loads(answer.body)["message"][0] == text[0]
        short, _, long = events(await ask(node, "GET", "/t/json?poll=1"))
        assert short["message"] == "é" * 2500
        assert "attachment" not in short
        path = "/" + long["attachment"]["url"].split("/", 3)[3]
        assert (await ask(node, "GET", path)).body == b"c" * 80_000


async def test_an_external_attachment_is_only_a_name_and_a_link():
    names = {
        "https://a.lan/x/a%20b.png?s=1/2": "a b.png",
        "https://a.lan": "attachment",
        "http://[": "attachment",
    }
    async with live() as node:
        for url in names:
            await ask(node, "POST", "/t", f"Attach: {url}")
        await ask(
            node, "POST", "/", body=b'{"topic":"t","attach":"http://a.lan/1","filename":"b","message":"m"}'
        )
        await ask(node, "PUT", "/v1/records/t/x", "Dayfly-Attach: javascript:alert(1)", body=b"text")
        *plain, named, script = events(await ask(node, "GET", "/t/json?poll=1"))
    assert [m["attachment"] for m in plain] == [{"name": name, "url": url} for url, name in names.items()]
    assert plain[0]["message"].endswith(": a b.png")
    assert named["message"] == "m"
    assert named["attachment"]["name"] == "b"
    assert "attachment" not in script


@pytest.mark.heavy
async def test_a_long_body_may_take_longer_than_a_short_one(virtual_clock):
    """Phones upload slowly, and only its end shows whether a body is a text."""
    async with live(HttpLimits(body_timeout_s=0.2)) as node:
        client = await node.server.client()
        await client.say(
            b"PUT /t HTTP/1.1\r\nHost: localhost\r\nContent-Length: 70001\r\n\r\n" + b"a" * 70_000
        )
        await trio.sleep(0.4)
        await client.say(b"z")
        assert (await client.until(b"\r\n")).startswith(b"HTTP/1.1 200")
        (message,) = events(await ask(node, "GET", "/t/json?poll=1"))
        assert message["attachment"]["size"] == 70_001


@pytest.mark.parametrize("suffix", ["txt", "md", "html"])
async def test_a_file_with_the_name_that_apprise_gives_is_a_text_only_if_it_is_long(suffix):
    post, text = f"/t?filename=20270103100625-message.{suffix}", "я" * 2048
    async with live(HttpLimits(attachment_bytes_max=0)) as node:
        assert (await ask(node, "POST", post, body=text.encode())).status == 200
        assert json.loads((await ask(node, "GET", "/t/json?poll=1")).body)["message"] == text
        files = ((post, b"a" * 4095), (post + "&message=look", text.encode()), (post, b"\x89PNG\0" * 1000))
        for target, body in files:
            assert json.loads((await ask(node, "POST", target, body=body)).body)["code"] == 40014


async def test_a_long_text_from_apprise_stays_a_text():
    post = "/t?filename=0b1c6f0e-8d5a-4c53-9f0b-2a7d1e3c4b5a.txt"  # Apprise 2.4
    async with live(HttpLimits(attachment_bytes_max=0)) as node:
        assert json.loads((await ask(node, "POST", post, body=b"Log\nfull")).body)["message"] == "Log\nfull"
        for target, body in ((post + "&message=look", b"a"), (post, b"\x89PNG\0")):  # these are files
            assert json.loads((await ask(node, "POST", target, body=body)).body)["code"] == 40014


async def test_the_limit_of_attachments_is_not_that_of_templates():
    body = json.dumps({"title": "Disk", "message": "x" * 2**20}).encode()
    async with live(HttpLimits(attachment_bytes_max=1000)) as node:
        assert (await ask(node, "POST", "/t?template=grafana", body=body)).status == 200
        assert json.loads((await ask(node, "POST", "/t", body=body)).body)["code"] == 41301
