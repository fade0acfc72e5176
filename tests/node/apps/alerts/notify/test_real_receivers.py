"""The real ntfy server and a real mail server get the texts of users as they were written."""

import email
import email.policy
import json
from functools import partial
from urllib.request import urlopen

import pytest
import trio
from aiosmtpd.controller import Controller

from tests.api.apps.ntfy.original import ntfy_server
from tests.foreign import need
from tests.node.apps.alerts.notify.sending import message, send
from tests.processes import free_port

pytestmark = pytest.mark.heavy

TEXTS = (
    "Größe 満杯 🔥",
    "one\r\nX-Delay: 1h\r\n\r\ntwo",
    "=?UTF-8?B?aGk=?=",
    '{{.message}} {{printf "%d" 1}} %s \\n',
    '{"topic": "other", "message": "x"}',
    '<a href="https://a.test">*x*</a> &amp; :fire:',
    "a\x01b\x7f",
)


def test_ntfy_shows_each_text_as_it_was_written():
    """A title or a text cannot add a header."""
    need("ntfy")
    with ntfy_server() as server:

        def shown(topic, query=""):
            with urlopen(f"{server.url}/{topic}/json?poll=1{query}") as answer:  # noqa: S310
                return [json.loads(line) for line in answer]

        for text in TEXTS:
            sent = message(text, title=text, priority=5, tags=("größe", "=?x"), click="https://a.test/ü")
            assert trio.run(send, f"ntfy+{server.url}/texts", sent) is None
        got = shown("texts")
        assert [(each["title"], each["message"]) for each in got] == [(text, text) for text in TEXTS]
        assert {(each["priority"], *each["tags"], each["click"]) for each in got} == {
            (5, "größe", "=?x", "https://a.test/ü")
        }
        assert len({each["sequence_id"] for each in got}) == 1

        assert trio.run(send, f"ntfy+{server.url}/long", message("🔥" * 1_000, title="🔥" * 200)) is None
        assert [each["message"] for each in shown("long")] == ["🔥" * 1_000]

        for topic, rest in (("dark", "/house?in=45m"), ("darker", "?in=45m")):
            beat = partial(send, f"ntfy+{server.url}/{topic}{rest}", every_ms=10_000)
            for text in ("first", "second"):
                assert trio.run(beat, message(text, id=text, sequence="")) is None
            assert shown(topic) == []
            assert [each["message"] for each in shown(topic, "&scheduled=1")] == ["second"]


class Mailbox:
    def __init__(self):
        self.mails, self.answer = [], "250 OK"

    async def handle_DATA(self, server, session, envelope):
        self.mails.append(email.message_from_bytes(envelope.content, policy=email.policy.default))
        return self.answer


def test_a_mail_server_gets_a_readable_mail():
    """A title or a text cannot add a header or a recipient."""
    mailbox, port = Mailbox(), free_port()
    url = f"mailto://127.0.0.1:{port}?from=dayfly@home.test&to=me@home.test"
    server = Controller(mailbox, "127.0.0.1", port, ready_timeout=60, server_hostname="home.test")
    server.start()
    try:
        text = "Größe 満杯\n.\n<b>full</b>"
        assert trio.run(send, url, message(text, title="NAS ü\r\nBcc: x@home.test")) is None
        mailbox.answer = "451 Try later"
        assert "the mail server answered 451" in trio.run(send, url, message(title=TEXTS[2])).reason
    finally:
        server.stop()
    mail, second = mailbox.mails
    assert (mail["subject"], mail["bcc"]) == ("NAS ü Bcc: x@home.test", None)
    assert second["subject"].replace("\u200b", "") == TEXTS[2]
    assert mail.get_content().splitlines() == text.splitlines()
    assert mail.get_content_type() == "text/plain"
    assert "does not answer" in trio.run(send, url).reason
