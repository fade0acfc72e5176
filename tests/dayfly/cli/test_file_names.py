"""`send` with pipes and odd names, and `get` with names as people type or paste them."""

import io
import os
import subprocess
import unicodedata
from random import Random
from urllib.parse import quote

import pytest

from dayfly.cli.lookup import find_pasted
from dayfly.client import Client, NodeRefused
from node.inputs.names import plain
from tests.api.nodes import lone_node
from tests.dayfly.commands import COMMAND, ENVIRONMENT, Result, dayfly
from tests.dayfly.terminals import in_terminal
from tests.files import MIB, put
from tests.foreign import need
from tests.processes import wait_until


@pytest.fixture(scope="module")
def node():
    with lone_node("--files-max", "20MiB") as node:
        yield node


@pytest.fixture
def run(node, tmp_path):
    def run(*arguments, stdin=b""):
        return dayfly(
            *arguments, stdin=stdin, cwd=tmp_path, DAYFLY_NODE=node.url, XDG_CACHE_HOME=str(tmp_path)
        )

    return run


@pytest.mark.heavy
def test_an_empty_pipe_takes_no_id(node, run, tmp_path):
    before = node.records
    for arguments in (["--name", "db.sql"], [], ["/dev/stdin"], ["/dev/null"]):
        sent = run("send", *arguments)
        assert sent.code == 1
        assert "is empty" in sent.err
        assert node.records == before
    assert run("send", "--name", "db.sql", stdin=b"real").lines[0]["size"] == 4
    (tmp_path / "blank").touch()
    assert run("send", "blank").lines[0]["size"] == 0


@pytest.mark.heavy
def test_the_number_of_a_pipe_is_no_name(node, tmp_path):
    need("bash")
    script = '"$@" send <(echo one) && echo two | "$@" send <(echo three) /dev/stdin <(false)'
    environment = ENVIRONMENT | {"DAYFLY_NODE": node.url, "XDG_CACHE_HOME": str(tmp_path)}
    sent = Result(subprocess.run(["bash", "-c", script, "-", *COMMAND], env=environment, capture_output=True))
    ids = [line["id"] for line in sent.lines]
    assert [node.ask("GET", f"/v1/files/{id}").body for id in ids] == [b"one\n", b"three\n", b"two\n"]
    assert min(map(len, ids)) > len("stdin")
    assert sent.code == 1
    assert "is empty" in sent.err


@pytest.mark.heavy
def test_a_bad_file_does_not_stop_the_others(run, tmp_path):
    names = ["m1", "Icon\r", "two\nlines", os.fsdecode(b"caf\xe9.txt"), "m3"]
    for name in names:
        (tmp_path / name).write_text("x")
    sent = run("send", *names[:3], "/proc/self/mem", *names[3:])
    assert (sent.code, [line["id"] for line in sent.lines]) == (1, ["m1", "caf\ufffd.txt", "m3"])
    troubles = [line.removeprefix("dayfly: ").partition(":")[0] for line in sent.err.splitlines()]
    assert troubles == ["Icon·", "two·lines", "cannot send /proc/self/mem"]


def test_a_command_that_stops_names_what_is_left(run, tmp_path):
    for name in "abc":
        (tmp_path / name).write_text("x")
    sent = run("send", "a", "b", "c", "--ttl", "soon")
    assert sent.code == 2
    assert "stopped at a; not sent: b, c" in sent.err


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("name", "typed"),
    [
        ("shot 10.32\u202fAM.png", "shot 10.32 AM.png"),
        ("U\u0308bung.pdf", "Übung.pdf"),
        ("👨\u200d👩\u200d👧\U0001fae8.png", "👨\u200d👩\u200d👧\U0001fae8.png"),
    ],
    ids=ascii,
)
def test_a_file_is_found_as_it_looks_and_keeps_its_name(run, tmp_path, name, typed):
    (tmp_path / name).write_text("x")
    assert run("send", name).lines[0]["id"] == name
    (tmp_path / "saved").mkdir()
    assert run("get", typed, "-o", "saved").code == 0
    assert os.listdir(tmp_path / "saved") == [name]


@pytest.mark.heavy
def test_a_leading_dot_is_part_of_the_id(run, tmp_path):
    names = [".env", "env", ".later", ".media"]
    for version in "12":
        for name in names:
            (tmp_path / name).write_text(name + version)
        assert run("send", *names).code == 0
        assert [run("get", name).out for name in names] == [name + version for name in names]
    assert run("send", "--prefix", "ann/", ".env").lines[0]["id"] == "ann/.env"


@pytest.mark.heavy
def test_whatever_a_terminal_shows_can_be_pasted(node):
    rng, client = Random(3), Client(node.url)
    pieces = [
        *'aZß.·" \xa0\u202f\u3000\u200c\u200f\u202e\u2028🫨İ',
        "é",
        "e\u0301",
        "が",
        "\u1112\u1161\u11ab",
    ]
    for number in range(60):
        id = "".join(rng.sample([*rng.choices(pieces, k=6), f"<{number}>"], 7))
        node.post("text", id)
        shown = plain(id)
        for pasted in (shown, unicodedata.normalize("NFKC", shown), unicodedata.normalize("NFD", shown)):
            assert (client.get(pasted) or find_pasted(client, pasted)).id == id, ascii(pasted)


def test_ids_that_look_the_same_are_named(node, run):
    for id in ("twin\xa01", "twin\u202f1"):
        node.post(ascii(id), id)
    got = run("get", "twin 1")
    assert got.code == 1
    assert r"'twin\xa01', 'twin\u202f1'" in got.err
    assert run("get", "twin\xa01").out == r"'twin\xa01'"


def test_no_search_for_a_plain_miss_or_a_decomposed_id(node):
    client = Client(node.url)
    client.list = None
    node.post("text", "cafe\u0301")
    assert (find_pasted(client, "alerts/none"), find_pasted(client, "café").id) == (None, "cafe\u0301")


def test_a_terminal_names_the_id_of_a_file_with_that_name(node):
    put(node, f"report-7?name={quote('Q3.pdf')}", b"x")
    with in_terminal([*COMMAND, "get", "Q3.pdf", "--node", node.url], ENVIRONMENT) as terminal:
        wait_until(lambda: "has the id report-7" in terminal.shown, "the id is named")


def test_a_file_that_changes_during_the_upload(node):
    stream = io.BytesIO(bytes(2 * MIB))

    def write_into_it(progress):
        if progress.step == "upload":
            stream.getbuffer()[-1] = 1

    with pytest.raises(NodeRefused, match=r"'db\.img' changed while it was sent") as refused:
        Client(node.url).send(stream, name="db.img", on_progress=write_into_it)
    assert (refused.value.code, node.ask("GET", "/v1/files/db.img").status) == ("bad-digest", 404)


@pytest.mark.heavy
def test_a_file_that_can_never_fit_has_the_code_no_room(node):
    with pytest.raises(NodeRefused, match="--files-max") as refused:
        Client(node.url).send(io.BytesIO(bytes(21 * MIB)))
    assert (refused.value.status, refused.value.code) == (507, "no-room")
    with pytest.raises(NodeRefused, match=r"too-large.*id is too long"):
        Client(node.url).send(io.BytesIO(b"x"), id="x" * 300, name="x")
