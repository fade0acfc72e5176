"""What goes out to ntfy, to a webhook and through Apprise, as a receiver on loopback sees it."""

import json
import socket
import sys
import threading
from contextlib import closing
from itertools import accumulate

import pytest
import trio
from standardwebhooks import Webhook

from node.apps.alerts.notify import destinations
from node.apps.alerts.notify.destinations import check_url, url_error
from node.apps.alerts.notify.rule import Rule
from tests.node.apps.alerts.notify.sending import message, receiver, send  # noqa: F401 - a fixture
from validator.record import Record

# ruff: noqa: F811

SECRET = "whsec_c2VjcmV0IG9mIHRoZSB0ZXN0"


async def test_ntfy_gets_the_fields_and_the_login_at_the_urls_own_path(receiver):
    alarm = message(title="a\r\nx-delay: 1h", priority=5, tags=("warning", "nas"), click="https://a.test/")
    assert await send(f"ntfy+http://tk_abc@{receiver.host}/topic/house?in=45m", alarm) is None
    assert await send(f"ntfy+http://me:p%40ss@{receiver.host}/topic", message("back", id="2")) is None
    assert await send(f"ntfy+http://{receiver.host}/topic", message(sequence="alerts/other")) is None
    (path, first, body), (_, second, _), (_, third, _) = receiver.requests
    assert (path, body) == ("/topic/house?in=45m", b"disk full")
    assert first["x-title"] == "=?UTF-8?B?YQ0KeC1kZWxheTogMWg=?="
    assert (first["x-priority"], first["x-tags"], first["x-click"]) == ("5", "warning,nas", "https://a.test/")
    assert (first["authorization"], second["authorization"]) == ("Bearer tk_abc", "Basic bWU6cEBzcw==")
    assert first["x-sequence-id"] == second["x-sequence-id"] != third["x-sequence-id"]


async def test_a_webhook_gets_signed_records_and_a_switch_gets_text(receiver):
    record, url = Record.of("alerts/1", "Größe", "", 1_000), f"http://{receiver.host}/hook"
    for sent in (message("cut", record=record), message(), message()):
        assert await send(url, sent, secret=SECRET) is None
    assert await send(url, every_ms=10_000) is None
    *signed, (_, _, beat) = receiver.requests
    whole, own, _ = (Webhook(SECRET).verify(body, dict(headers)) for _, headers, body in signed)
    assert whole == {
        "id": "alerts/1",
        "raw": "Größe",
        "signature": "",
        "time_stamp": 1_000,
        "expires_at": 6_000,
        "digest": record.digest.hex(),
        "size": 7,
    }
    assert (own.keys() - {"attributes"}, own["raw"]) == (whole.keys(), "disk full")
    assert signed[0][1]["webhook-id"] != signed[1][1]["webhook-id"] == signed[2][1]["webhook-id"]
    assert beat == b"disk full"


@pytest.mark.parametrize(
    ("answer", "words", "pause_s", "final"),
    [
        ((429, {"retry-after": "7"}, b""), "429 Too Many Requests", 7, False),
        ((413, {}, b""), "413", 0, True),
        ((307, {"location": "/elsewhere"}, b""), "redirects are not followed", 0, False),
        ((200, {}, b"<!doctype html>"), "not an ntfy server", 0, False),
    ],
)
async def test_a_refusal_has_the_cause_and_no_secret(receiver, answer, words, pause_s, final):
    receiver.answer = answer
    refusal = await send(f"ntfy+http://me:hidden@{receiver.host}/hidden")
    assert words in refusal.reason
    assert "hidden" not in refusal.reason
    assert (refusal.pause_s, refusal.final) == (pause_s, final)
    assert len(receiver.requests) == 1


@pytest.mark.parametrize("body", ["OK (not found)", "OK (rate limited)"])
async def test_a_heartbeat_that_healthchecks_ignores_has_failed(receiver, body):
    receiver.answer = (200, {}, body.encode())
    assert body in (await send(f"http://{receiver.host}/uuid", every_ms=300_000)).reason
    receiver.answer = (200, {}, b"OK")
    assert await send(f"http://{receiver.host}/uuid", every_ms=300_000) is None


def test_a_rule_shows_no_part_of_its_url_that_may_be_secret():
    """Only scheme, host and port are shown. For Apprise it is only the scheme, as the host may be a token."""
    for url, shown in (
        ("ntfy+https://me:hidden@a.test:81/hidden?hidden", "ntfy+https://a.test:81"),
        ("https://me:hid/den@a.test/", "https://…"),
        ("tgram://hidden/1", "tgram://…"),
    ):
        assert repr(Rule("phone", url, 0, secret=SECRET)) == f"Rule('phone', '{shown}')"


async def test_a_slow_resolver_gives_way_and_its_late_connection_sends_nothing(monkeypatch):
    resolved, resolve = threading.Event(), socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda *a, **k: resolved.wait() and resolve(*a, **k))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        refusal = await send(f"http://127.0.0.1:{listener.getsockname()[1]}/", connect_s=0.05)
        resolved.set()
        assert "no connection within 0.05 s" in refusal.reason
        with closing((await trio.to_thread.run_sync(listener.accept))[0]) as late:
            assert await trio.to_thread.run_sync(late.recv, 100) == b""


@pytest.mark.heavy
async def test_receivers_that_hang_hold_up_no_other(receiver):
    async with trio.open_nursery() as nursery:
        for count in range(1, 43):  # more than trio's default number of threads
            nursery.start_soon(send, f"http://{receiver.host}/hang")
            while len(receiver.requests) < count:  # noqa: ASYNC110
                await trio.sleep(0.001)
        assert await send(f"http://{receiver.host}/hook") is None
        assert len(nursery.child_tasks) == 42
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("url", "words"),
    [
        ("hidden", "not a URL"),
        ("https://a.test/hidden\nx", "not a URL"),
        ("https:///hidden", "no valid host"),
        ("https://a.test:hidden/", "no valid host"),
        ("ntfy+https://[hidden/x", "no valid host"),
        ("ntfy+https://a.test/", "no topic"),
        ("ntfy+https://a.test/hidden?tpl=1", "template"),
        ("tgram://hidden/1", "pipx install --force '.[notify]'"),
    ],
)
def test_a_bad_url_is_refused_with_the_reason(monkeypatch, url, words):
    monkeypatch.setitem(sys.modules, "apprise", None)
    assert words in url_error(url)
    assert "hidden" not in url_error(url)


@pytest.mark.heavy
async def test_apprise_sends_and_tells_the_status_and_the_pause(receiver):
    receiver.answer = (429, {"retry-after": "7"}, b"")
    refusal = await send(f"json://{receiver.host}/hidden", message("Größe @here me@here", title="NAS"))
    assert refusal.reason.endswith("answered 429 Too Many Requests")
    assert refusal.pause_s == 7
    [(_, _, body)] = receiver.requests
    assert (json.loads(body)["title"], json.loads(body)["message"]) == ("NAS", "Größe @\u200bhere me@here")


SLOW_APPRISE = """
import time
with open({log!r}, "ab", buffering=0) as log:
    log.write(b"+")
    time.sleep(0.6)
    log.write(b"-")
raise ImportError
"""


@pytest.mark.heavy
async def test_few_processes_load_apprise_at_once_and_the_service_is_not_blamed_for_that_time(
    receiver, tmp_path, monkeypatch
):
    log = tmp_path / "log"
    (tmp_path / "apprise.py").write_text(SLOW_APPRISE.format(log=str(log)))
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(destinations, "SEND_TIMEOUT_S", 0.5)

    async def send_one():
        assert "Apprise raised ImportError" in (await send(f"json://{receiver.host}/hook")).reason

    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(send_one)
    assert max(accumulate(1 if sign == "+" else -1 for sign in log.read_text())) <= 2

    (tmp_path / "apprise.py").write_text("import time; time.sleep(60)")
    monkeypatch.setattr(destinations.through_apprise, "START_TIMEOUT_S", 0.1)
    failure = await send(f"json://{receiver.host}/hook")
    assert "Apprise did not start within 0.1 s" in failure.reason
    assert failure.unconnected


@pytest.mark.heavy
async def test_a_service_that_hangs_does_not_keep_apprise_from_starting_for_another(receiver, monkeypatch):
    monkeypatch.setattr(destinations.through_apprise, "STARTS_MAX", 1)
    monkeypatch.setattr(destinations.through_apprise, "READ_TIMEOUT_S", 120)
    monkeypatch.setattr(destinations, "SEND_TIMEOUT_S", 120)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(send, f"json://{receiver.host}/hang")
        while not receiver.requests:  # noqa: ASYNC110
            await trio.sleep(0.01)
        assert await send(f"json://{receiver.host}/hook") is None
        assert nursery.child_tasks
        nursery.cancel_scope.cancel()


@pytest.mark.heavy
async def test_apprise_judges_a_url_without_sending_or_quoting_it(receiver):
    assert await check_url(f"json://{receiver.host}/hook") == ""
    assert "the scheme nosuch:// is unknown" in await check_url("nosuch://hidden")
    assert "Apprise rejects" in await check_url("tgram://hidden/1")
    reason = await check_url(f"json://{receiver.host}/?method=hidden")
    assert "method specified is invalid" in reason
    assert "hidden" not in reason.lower()
    assert not receiver.requests


@pytest.mark.heavy
async def test_apprise_follows_no_redirect(receiver):
    """A service must not be able to send the request, with its secrets, to another host."""
    receiver.answer = (307, {"location": "/elsewhere"}, b"")
    assert "307" in (await send(f"json://{receiver.host}/hook")).reason
    assert len(receiver.requests) == 1


@pytest.mark.heavy
@pytest.mark.parametrize("scheme", ["http", "json"])
async def test_a_send_that_hangs_is_ended(receiver, monkeypatch, scheme):
    monkeypatch.setattr(destinations, "SEND_TIMEOUT_S", 2.0)
    assert "does not answer (timed out)" in (await send(f"{scheme}://{receiver.host}/hang")).reason


@pytest.mark.heavy
@pytest.mark.parametrize("scheme", ["http", pytest.param("json", marks=pytest.mark.heavy)])
async def test_a_request_whose_answer_is_late_may_have_arrived(receiver, monkeypatch, scheme):
    monkeypatch.setattr(destinations.over_http, "READ_TIMEOUT_S", 1.0)
    monkeypatch.setattr(destinations.through_apprise, "READ_TIMEOUT_S", 1.0)
    failure = await send(f"{scheme}://{receiver.host}/hang")
    assert failure.timed_out, failure
    assert not failure.unconnected


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("scheme", ["ntfy+http", "json"])
async def test_a_probe_only_connects_and_a_failure_says_if_it_could_not(receiver, scheme):
    assert await send(f"{scheme}://{receiver.host}/topic", message(is_probe=True)) is None
    assert receiver.requests == []
    receiver.answer = (503, {}, b"")
    assert not (await send(f"{scheme}://{receiver.host}/topic")).unconnected
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        assert (await send(f"{scheme}://127.0.0.1:{closed.getsockname()[1]}/topic")).unconnected
