"""Texts that commands and the client get as people save them, and what a terminal shows of them."""

import json
import sys
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner

from dayfly.bridges import lines
from dayfly.cli import jobs
from dayfly.cli.attributes import headline
from dayfly.cli.main import cli
from dayfly.client import Client, NodeRefused, WatchState
from dayfly.client.watching.state_file import StateFile
from node.process.logs import _escape_control_characters
from node.settings.signing_keys import new_keys
from tests.api.nodes import lone_node
from tests.dayfly.commands import COMMAND, dayfly, on_terminal
from tests.programs import running

TEXTS = Path(__file__).parent / "texts"
MIB = 1 << 20
ORDINARY = "10\u00a0km\u3000\u0645\u06cc\u200c\u062e \U0001f469\u200d\U0001f4bb"


@pytest.fixture(scope="module")
def node():
    with lone_node() as node:
        yield node


def saved(name):
    return (TEXTS / name).read_bytes()


def post(node, *arguments, stdin=b""):
    return CliRunner().invoke(cli, ["post", "--node", node.url, *arguments], stdin, catch_exceptions=False)


def posted(node, *arguments, stdin=b""):
    done = post(node, *arguments, stdin=stdin)
    assert done.exit_code == 0, done.output
    return Client(node.url).get(json.loads(done.stdout)["id"])


@pytest.mark.parametrize(
    ("given", "shown"),
    [("urgent", "[max] x"), ("HIGH", "[high] x"), ("5", "[max] x"), ("2", "[low] x"), ("3", "x")],
)
def test_a_priority_is_stored_as_given_and_shown_by_its_name(node, given, shown):
    record = posted(node, "--priority", given, "x")
    assert (record.attributes["priority"], headline(record)) == (given, shown)


@pytest.mark.parametrize("word", ["critical", "6", ""])
def test_only_the_option_refuses_what_is_no_priority(node, word):
    done = post(node, "--priority", word, "x")
    assert done.exit_code == 2
    assert "is not a priority; use min, low" in done.stderr
    assert headline(posted(node, "--attribute", f"priority=p{word}", "x")) == f"[p{word}] x"


@pytest.mark.parametrize("option", ["--tag", "--attribute", "--ttl", "--wait"])
def test_an_option_in_another_encoding_is_named(node, option):
    done = post(node, option, "click=T\udcfcr", "x")
    assert done.exit_code == 2
    assert "not UTF-8" in done.stderr


@pytest.mark.parametrize(
    ("data", "text"),
    [
        (saved("utf16.txt"), saved("utf16.txt").decode("utf-16")),
        ("\ufeff测试".encode("utf-16-be"), "测试"),
        ("Tür".encode("utf-8-sig"), "Tür"),
        (("x" * MIB).encode("utf-16"), "x" * MIB),
    ],
    ids=range(4),
)
def test_the_command_and_the_client_post_the_text_that_was_meant(node, tmp_path, data, text):
    (file := tmp_path / "text").write_bytes(data)
    assert posted(node, "--file", str(file)).raw == text
    assert posted(node, "--title", "T", stdin=data).raw == text
    client = Client(node.url)
    assert client.get(client.post(data, ttl="1m").id).raw == text


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR", "or share it with dayfly send"),
        (saved("utf16-no-mark.txt"), "without a byte-order mark"),
        (saved("latin1.txt"), "convert it to UTF-8"),
        ("cut".encode("utf-16")[:-1], "is not UTF-16"),
        (b"x" * (MIB + 1), "more than 1048576 bytes"),
    ],
    ids=range(5),
)
def test_what_is_no_text_is_refused_with_its_cause(node, data, cause):
    done = post(node, stdin=data)
    assert done.exit_code == 1, done.stderr
    assert cause in done.stderr, done.stderr


def test_the_client_changes_neither_a_str_nor_signed_bytes(node):
    client = Client(node.url)
    for text in ("\ufeffmark", "a\0b\0c\0"):
        record = client.get(client.post(text).id)
        assert record.raw == text
        assert client.post(text.encode(), id=record.id, signature=record.signature).result == "exists"
    with pytest.raises(UnicodeDecodeError, match="not UTF-8"):
        client.post(saved("utf16.txt"), signature="0")
    with pytest.raises(NodeRefused):
        client.post(b"\x89PNG\0")


def test_the_command_signs_the_text_that_it_posts(tmp_path):
    (key := tmp_path / "key").write_text(new_keys(None)[0].line, "utf-16")
    key.chmod(0o600)
    with lone_node("--validator", "hmac-sha256", "--validator-key-file", str(key)) as node:
        assert posted(node, "--sign", str(key), stdin="Tür".encode("utf-16")).raw == "Tür"


def read_lines(node, prefix, data, size, is_json=False):
    """Post `data` in reads of `size` bytes. Return the stored texts and the reports."""
    pieces, told = (data[at : at + size] for at in range(0, len(data), size)), []
    ids, client = (f"{prefix}/{number}" for number in range(99)), Client(node.url)
    lines.post_lines(
        client, lambda _: next(pieces, b""), lambda r: r | {"id": next(ids)}, told.append, is_json
    )
    return [record.raw for record in client.list(prefix=f"{prefix}/")], told


@pytest.mark.parametrize("size", [1, 7, 4096])
@pytest.mark.parametrize(
    ("data", "texts"),
    [
        (saved("utf16.txt"), saved("utf16.txt").decode("utf-16").splitlines()),
        (saved("mark.txt") * 2, saved("mark.txt").decode("utf-8-sig").splitlines() * 2),
        (saved("mark.ndjson") + b" \r\n", [json.loads(x)["raw"] for x in saved("mark.ndjson").splitlines()]),
        ("\ufeff\u4e0a\U0001f600\r\n\r\nb\r".encode("utf-16-be"), ["\u4e0a\U0001f600", "b"]),
        ("1\nä\nend\0".encode(), ["1", "ä", "end\0"]),
        (b"one\rtwo\r", ["one", "two"]),
        (b"start\n1%\r2%", ["start", "1%\r2%"]),
    ],
    ids=range(7),
)
def test_lines_arrive_clean_however_the_pipe_cuts_them(node, request, monkeypatch, data, texts, size):
    monkeypatch.setattr(lines, "LINES_PAUSE_S", 0)
    assert read_lines(node, request.node.name, data, size, b'"raw"' in data) == (texts, [])


def test_a_damaged_line_of_utf16_spoils_no_other(node):
    data = "a\nb\ud800\nc\nd".encode("utf-16", "surrogatepass")[:-1]
    told = [
        f"line {number} is skipped: it is not UTF-8 at byte {at}; convert it to UTF-8"
        for number, at in ((2, 1), (4, 0))
    ]
    assert read_lines(node, "damaged", data, 4096) == (["a", "c"], told)


def test_no_line_of_unmarked_utf16_is_posted(node):
    texts, told = read_lines(node, "unmarked", "one\ntwo\n".encode("utf-16-le"), 4096)
    assert (texts, len(told)) == ([], 2)


def test_a_first_line_that_is_shorter_than_a_mark_does_not_wait(node):
    client, pieces = Client(node.url), iter([b"1\n"])

    def read(_):
        piece = next(pieces, b"")
        assert piece or client.get("short").raw == "1"
        return piece

    assert lines.post_lines(client, read, lambda r: r | {"id": "short"}, print, False) == (1, 0, 0)


def test_a_long_line_is_reported_before_it_ends(node):
    with running(*COMMAND, "post", "--lines", "--prefix", "long/", "--node", node.url) as program:
        program.process.stdin.write(b"x" * (MIB + 1))
        program.wait_for("line 1 is skipped: it has more than 1048576 bytes")
        program.process.stdin.write(b"rest\nnext\n\x89\0\x01\n")
        program.wait_for("line 3 is skipped")
    assert [record.raw for record in Client(node.url).list(prefix="long/")] == ["next"]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_state_file_survives_an_editor(tmp_path, encoding):
    (file := tmp_path / "state").write_text('{"cursors": {"a": "b"}}\r\n', encoding)
    assert StateFile(file).read() == WatchState({"a": "b"})


def test_json_on_a_terminal_escapes_only_controls(node):
    Client(node.url).post(f"{ORDINARY}\u202e\x9b", id="shown")
    assert f"{ORDINARY}\\u202e\\u009b" in on_terminal(
        "list", "--json", "--prefix", "shown", "--node", node.url
    )
    assert "\u202e" in dayfly("list", "--prefix", "shown", "--node", node.url).out


def test_jobs_escape_direction_marks_on_a_terminal(capsys, monkeypatch):
    video = {"id": "a\u202e4pm.exe"}
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    jobs._print_jobs(msgspec.defstruct("Jobs", ["jobs", "more"])([video], more=False), None, as_json=True)
    assert capsys.readouterr().out == '{"id":"a\\u202e4pm.exe"}\n'


def test_the_log_escapes_only_controls():
    event = {"name": ORDINARY, "other": "a\x1b[2J\u202e"}
    assert _escape_control_characters(None, "", event) == {"name": ORDINARY, "other": "'a\\x1b[2J\\u202e'"}
