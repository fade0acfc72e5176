"""A text in an undeclared code page is refused, but no alarm and no file is lost for it."""

import json
import subprocess
import sys
import zlib
from random import Random
from urllib.parse import quote

import pytest
from click.testing import CliRunner

from cluster.tokens.entry import new_token
from dayfly.cli.main import cli
from dayfly.client import Client, NodeRefused
from tests.api.nodes import lone_node
from tests.dayfly.commands import COMMAND
from tests.processes import ROOT

SENT = "pełny".encode("cp1250")
IN_HEADER, IN_URL, AS_ARGUMENT = SENT.decode("latin-1"), quote(SENT), SENT.decode(errors="surrogateescape")
KEPT = "pe\ufffdny"
CAUSE = "not UTF-8 at byte"
FORM = b'--b\r\nContent-Disposition: form-data; name="message"\r\n\r\n%b\r\n--b--\r\n' % SENT


@pytest.fixture(scope="module")
def node():
    with lone_node() as started:
        yield started.wait_ready()


def command(node, name, *arguments, stdin=b""):
    return CliRunner().invoke(cli, [name, "--node", node.url, *arguments], stdin, catch_exceptions=False)


def last(node, name):
    return Client(node.url).newest(name)


def test_an_ordinary_text_is_refused_and_not_guessed_at(node):
    answers = [
        node.ask("POST", "/v1/records", SENT),
        node.ask("PUT", "/v1/series/value", SENT),
        node.ask("PUT", "/v1/series/later?in=1h", SENT),
        node.ask("POST", "/v1/records", b'{"raw":"%b"}' % SENT, content_type="application/json"),
        node.ask("POST", "/v1/records", "x", dayfly_title=IN_HEADER),
    ]
    assert [(each.status, CAUSE in each.json()["detail"]) for each in answers] == [(400, True)] * 5
    assert "damaged" in node.ask("POST", "/v1/records", "x", dayfly_title="=?utf-8?q?=B3?=").json()["detail"]
    done = command(node, "post", stdin=SENT)
    assert (done.exit_code, CAUSE in done.stderr) == (1, True)
    with pytest.raises(NodeRefused, match=CAUSE):
        Client(node.url).post(SENT)
    with pytest.raises(UnicodeDecodeError, match=CAUSE):
        Client(node.url).set("value", SENT)


@pytest.mark.parametrize(
    ("path", "body", "headers", "field"),
    [
        ("/t", b"x", {"title": IN_HEADER}, "title"),
        ("/t", b"x", {"title": "=?utf-8?q?pe=B3ny?="}, "title"),
        (f"/t?title={IN_URL}", b"x", {}, "title"),
        (f"/t?message={IN_URL}", b"", {}, "message"),
        ("/", b'{"topic":"t","message":"%b"}' % SENT, {}, "message"),
        ("/t", FORM, {"content_type": "multipart/form-data; boundary=b"}, "message"),
        (f"/t?template=yes&message={quote('{{.a}}')}", b'{"a":"%b"}' % SENT, {}, "message"),
        ("/t", SENT, {"attach": "http://files.invalid/a"}, "message"),
        ("/t?in=1h", SENT, {}, "message"),
        ("/t/job?in=1h&back=ok", SENT, {}, "message"),
    ],
)
def test_a_text_on_the_routes_of_ntfy_goes_out_with_a_warning(node, path, body, headers, field):
    answer = node.ask("POST", path, body, **headers).json()
    assert answer[field] == KEPT
    assert "some characters were replaced" in answer["warning"]


@pytest.mark.parametrize("start", [b"x^2 ", b"x\xda "])
@pytest.mark.parametrize("headers", [{"attach": "http://files.invalid/a"}, {"delay": "1h"}])
def test_a_text_that_begins_like_compressed_data_goes_out(node, start, headers):
    answer = node.ask("POST", "/t", start + SENT, **headers)
    assert answer.status == 200
    assert answer.json()["message"].endswith(KEPT)
    assert node.ask("POST", "/t", zlib.compress(b"disk full", 5), **headers).status == 400


def test_a_plain_body_becomes_an_attachment_as_in_ntfy(node):
    answer = node.ask("POST", "/t", SENT).json()
    assert CAUSE in answer["warning"]
    assert node.ask("GET", answer["attachment"]["url"].removeprefix(node.url)).body == SENT
    assert "warning" not in node.ask("POST", "/t", b"\x89PNG\r\n\x1a\n").json()


@pytest.mark.heavy
def test_without_attachments_the_body_stays_the_message():
    with lone_node("--attachment-max", "off") as node:
        answer = node.ask("POST", "/t", SENT).json()
        assert (answer["message"], CAUSE in answer["warning"]) == (KEPT, True)
        assert node.ask("POST", "/t", b"\x89PNG\r\n\x1a\n").status == 400


def test_a_report_and_a_ping_count(node):
    path = f"/v1/series/http?in=1h&back={IN_URL}&failure={IN_URL}&tags={IN_URL}"
    answer = node.ask("PUT", path, SENT, dayfly_title=IN_HEADER).json()
    assert (answer["raw"], CAUSE in answer["warning"]) == (KEPT, True)
    assert (last(node, "http").raw, last(node, "http").attributes["title"]) == (KEPT, KEPT)
    assert node.ask("POST", "/v1/ping/http").status == 200
    assert last(node, "http").raw == KEPT
    assert node.ask("POST", "/v1/ping/http/fail", SENT).status == 200
    assert last(node, "http").raw == f"http failed\n{KEPT}"


def test_the_client_and_the_command_report(node):
    client = Client(node.url)
    plan = client.expect("client", "1h", AS_ARGUMENT, failure=AS_ARGUMENT, attributes={"title": AS_ARGUMENT})
    assert (plan.raw, plan.attributes["title"], last(node, "client").raw) == (KEPT, KEPT, KEPT)
    client.report("client", failure=f"again {AS_ARGUMENT}")
    assert last(node, "client").raw.endswith(f"again {KEPT}")
    done = command(node, "expect", "command", "--within", "1h", "--title", AS_ARGUMENT, AS_ARGUMENT)
    plan = json.loads(done.stdout)
    assert (plan["raw"], plan["attributes"]["title"]) == (KEPT, KEPT)


@pytest.mark.heavy
def test_the_output_of_a_job_is_posted(node):
    job = (sys.executable, "-c", f"import os; os.write(1, {SENT!r}); os._exit(3)")
    expect = (*COMMAND, "expect", "job", "--within", "1h", "--node", node.url)
    assert subprocess.run([*expect, "--", *job], capture_output=True, cwd=ROOT, check=False).returncode == 3
    assert last(node, "job").raw.endswith(KEPT)


def test_a_file_is_worth_more_than_its_name(node, tmp_path):
    assert node.ask("POST", f"/v1/files?name={IN_URL}", b"x").json()["name"] == KEPT
    assert node.ask("POST", "/t", b"x", filename=IN_HEADER).json()["attachment"]["name"] == KEPT
    (file := tmp_path / AS_ARGUMENT).write_bytes(b"x")
    assert Client(node.url).send(file).name == KEPT
    assert json.loads(command(node, "send", str(file)).stdout)["name"] == KEPT


def test_the_end_of_a_long_output_in_utf16_shows_no_token(node):
    token = new_token(Random(1))
    Client(node.url).expect("wide", "1h")
    node.ask("POST", "/v1/ping/wide/fail", f"{'-' * 20_000} {token} end".encode("utf-16")[-9_000:])
    assert last(node, "wide").raw.endswith(" end")
    assert token[-20:] not in last(node, "wide").raw
