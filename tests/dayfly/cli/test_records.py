"""`dayfly post`, `list` and `peers` with a real node, without one, and with another program."""

import json
import re
import signal
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.inputs.duration import time_span
from tests.api.nodes import lone_node
from tests.dayfly.commands import COMMAND, ENVIRONMENT, answering, dayfly, on_terminal
from tests.dayfly.terminals import in_terminal
from tests.processes import ROOT, NodeProcess, free_port, wait_until
from tests.vectors import HOSTILE_TEXTS


@pytest.fixture(scope="module")
def node() -> Iterator[NodeProcess]:
    """Start one node for all tests in this file. Each test uses its own ids."""
    with lone_node() as node:
        yield node


@pytest.mark.parametrize(
    ("command", "code", "told"),
    [
        ('exec "$@" post hello >&-', 0, ""),
        ('exec "$@" post <&-', 1, "empty-field"),
        ('exec "$@" post hello >/dev/full', 1, "cannot write the output"),
        ('exec "$@" list >/dev/full', 1, "cannot write the output"),
        ('exec "$@" post --id "$(printf "\\377")" hello', 2, "not UTF-8"),
        ('exec "$@" post --id "" hello', 2, "cannot be empty"),
        ('exec "$@" list --prefix "$(printf "\\377")"', 2, "not UTF-8"),
        ('exec "$@" watch --prefix "$(printf "\\377")"', 2, "not UTF-8"),
    ],
)
@pytest.mark.heavy
def test_odd_ways_to_be_started_end_with_a_reason(
    node: NodeProcess, command: str, code: int, told: str
) -> None:
    """The cases are closed standard streams, a full disk, and arguments that are empty or not UTF-8."""
    dayfly("post", "to be listed", "--node", node.url)
    script = ["/bin/sh", "-c", command, "sh", *COMMAND]
    environment = ENVIRONMENT | {"DAYFLY_NODE": node.url}
    ended = subprocess.run(script, env=environment, capture_output=True, cwd=ROOT, timeout=30, check=False)
    assert ended.returncode == code, ended.stderr
    assert "Traceback" not in ended.stderr.decode(), ended.stderr
    assert told in ended.stderr.decode()


# --- post -----------------------------------------------------------------------------------------------


@pytest.mark.heavy
def test_post_takes_an_argument_standard_input_or_a_file(node: NodeProcess, tmp_path: Path) -> None:
    """`dayfly post` takes its text from an argument, standard input or a file."""
    file = tmp_path / "f"
    file.write_text("from a file\n")
    receipts = [
        dayfly("post", "an ärgument", "--node", node.url),
        dayfly("post", "--node", node.url, stdin="from stdin \N{BUTTERFLY}\n".encode()),
        dayfly("post", "--file", str(file), DAYFLY_NODE=node.url),
        dayfly("post", "--node", f"127.0.0.1:{node.port}", "--", "-httpport=1"),
        dayfly("post", "several", "words", "--node", node.url),
        dayfly("post", "-", "--node", node.url, stdin=b"a dash"),
        dayfly("post", "--file", "-", "--node", node.url, stdin=b"a file called dash"),
    ]
    assert [(r.code, r.err) for r in receipts] == [(0, "")] * 7
    assert [r.lines[0]["result"] for r in receipts] == ["stored"] * 7
    raws = [node.get(f"/v1/records/{r.lines[0]['id']}")["raw"] for r in receipts]
    assert raws[:3] == ["an ärgument", "from stdin \N{BUTTERFLY}\n", "from a file\n"]
    assert raws[3:] == ["-httpport=1", "several words", "a dash", "a file called dash"]


def test_post_at_a_terminal_says_how_to_end_the_text(node: NodeProcess) -> None:
    """`dayfly post` alone reads what the user types, and first says how to end it."""
    command = [*COMMAND, "post", "--id", "typed", "--node", node.url]
    with in_terminal(command, ENVIRONMENT) as terminal:
        wait_until(lambda: "press Ctrl-D on an empty line" in terminal.shown, "the command says how to end")
        terminal.press("hello\n\x04")
        assert terminal.process.wait(30) == 0
    assert node.get("/v1/records/typed")["raw"] == "hello\n"


def test_post_under_an_id_is_idempotent_and_a_conflict_ends_with_1(node: NodeProcess) -> None:
    """An id may contain any printable character. The error says what to do."""
    id = "alerts/door ../%2F?#é"
    first = dayfly("post", "--id", id, "open", "--node", node.url)
    again = dayfly("post", "--id", id, "open", "--node", node.url)
    other = dayfly("post", "--id", id, "shut", "--node", node.url)
    assert (first.code, first.lines[0]["id"], first.lines[0]["result"]) == (0, id, "stored")
    assert (again.code, again.lines[0]["result"]) == (0, "exists")
    assert (other.code, other.out) == (1, "")
    assert "refused (id-conflict)" in other.err
    assert "use another id" in other.err


@pytest.mark.parametrize(
    ("stdin", "code"),
    [(b"", "empty-field"), (b"\xff\x00\x01", "bad-request"), (b"x" * (1 << 20) + b"x", "too-large")],
)
def test_a_record_that_is_refused_ends_with_1_and_the_reason(
    node: NodeProcess, stdin: bytes, code: str
) -> None:
    """If the node refuses a record, `dayfly post` prints the node's reason."""
    result = dayfly("post", "--node", node.url, stdin=stdin)
    assert result.code == 1
    assert f"refused ({code})" in result.err


def test_a_file_far_too_large_hears_why(node: NodeProcess, tmp_path: Path) -> None:
    """The node answers before it has read everything, and the command still prints the answer."""
    large = tmp_path / "large"
    with large.open("wb") as file:
        file.truncate(100 << 20)
    result = dayfly("post", "--file", str(large), "--node", node.url)
    assert (result.code, result.out) == (1, "")
    assert "refused (too-large)" in result.err


def test_post_on_a_terminal_says_how_long_it_lives(node: NodeProcess) -> None:
    """On a terminal, `dayfly post` prints a sentence, not JSON."""
    shown = on_terminal("post", "hello", "--id", "shown", "--node", node.url)
    assert re.search(r"^shown  posted, 5 bytes, expires \w{3} \d\d:\d\d:\d\d$", shown, re.MULTILINE)
    assert "was already there" in on_terminal("post", "hello", "--id", "shown", "--node", node.url)


# --- list and peers -------------------------------------------------------------------------------------


def test_waiting_for_more_nodes_than_there_are_says_so(node: NodeProcess) -> None:
    """If `--wait` asks for more nodes than there are, the exit code is 4, and the error says so."""
    few = dayfly("post", "--wait", "3", "x", "--node", node.url)
    assert few.code == 4, few.err
    assert "asked for 3 nodes, but the cluster has only 1" in few.err, few.err


def test_list_is_ndjson_when_piped_in_order_of_arrival(node: NodeProcess) -> None:
    """In a pipe, `dayfly list` prints one JSON line for each record. Prefix and cursor work."""
    for i in range(5):
        node.post(f"raw {i}", f"list/{i}")
    listed = dayfly("list", "--prefix", "list/", "--node", node.url)
    assert listed.code == 0
    assert [r["raw"] for r in listed.lines] == [f"raw {i}" for i in range(5)]
    only_in_lists = {"cursor": listed.lines[0]["cursor"], "source": "here"}
    assert listed.lines[0] == node.get("/v1/records/list/0") | only_in_lists
    since = listed.lines[2]["cursor"]
    assert dayfly("list", "--prefix", "list/", "--since", since, "--node", node.url).lines == listed.lines[3:]


def test_list_is_a_table_on_a_terminal_or_ndjson_if_asked(node: NodeProcess) -> None:
    """On a terminal, `dayfly list` prints a table, or JSON lines with --json."""
    node.post("hello", "table/1")
    shown = on_terminal("list", "--prefix", "table/", "--node", node.url).split()
    assert shown[:5] == ["id", "age", "left", "bytes", "text"]
    assert shown[-5] == "table/1"
    assert shown[-3:] == ["24h", "5", "hello"]
    lines = on_terminal("list", "--prefix", "table/", "--json", "--node", node.url).splitlines()
    assert [json.loads(line)["id"] for line in lines] == ["table/1"]
    assert "no records" in on_terminal("list", "--prefix", "none/", "--node", node.url)
    assert "no peers\nlinks: open\n" in on_terminal("peers", "--node", node.url)


@pytest.mark.parametrize(
    ("seconds", "shown"),
    [
        (0.2, "0s"),
        (59.4, "59s"),
        (59.6, "1m"),
        (3569, "59m"),
        (3571, "1h"),
        (5000, "1h"),
        (86_399, "24h"),
        (259_199, "3d"),
    ],
)
def test_a_time_span_is_rounded_to_its_largest_unit(seconds: float, shown: str) -> None:
    """A record that was posted a second ago lives for another 24 hours, not 23."""
    assert time_span(round(seconds * 1000)) == shown


def test_hostile_texts_cannot_give_orders_to_a_terminal(node: NodeProcess) -> None:
    """Escape sequences, line breaks, direction changes and markup in a record have no effect."""
    for i, text in enumerate(HOSTILE_TEXTS):
        for id in (f"hostile/{i}", f"hostile/{text}"):
            body = json.dumps({"id": id, "raw": text})
            status = node.ask("POST", "/v1/records", body, content_type="application/json").status
            assert status in (201, 400)
    table = on_terminal("list", "--prefix", "hostile/", "--node", node.url)
    assert "·[31mred·[0m" in table
    assert "[bold]markup[/bold]" in table
    assert table.count("hostile/") >= len(HOSTILE_TEXTS)
    assert len(table.splitlines()) == table.count("hostile/") + 1
    lines = on_terminal("list", "--json", "--prefix", "hostile/", "--node", node.url).splitlines()
    assert {json.loads(line)["raw"] for line in lines} == set(HOSTILE_TEXTS)


@pytest.mark.heavy
def test_list_into_a_pipe_that_closes_early_is_no_error(node: NodeProcess) -> None:
    """`dayfly list | head -1` prints no error."""
    node.post_batch(["x" * 1000] * 500, "pipe/")
    process = subprocess.Popen(
        [*COMMAND, "list", "--node", node.url],
        cwd=ROOT,
        env=ENVIRONMENT,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    with process:
        assert process.stdout is not None
        assert process.stderr is not None
        process.stdout.readline()
        process.stdout.close()
        assert process.stderr.read() == b""
        assert process.wait(60) == 0


# --- no node, or another program ------------------------------------------------------------------------


@pytest.mark.parametrize("command", [("post", "x"), ("list",), ("peers",)])
def test_no_node_ends_with_3_and_says_how_to_start_one(command: tuple[str, ...]) -> None:
    """If no node answers, the exit code is 3, so a script can try another node."""
    url = f"http://127.0.0.1:{free_port()}"
    result = dayfly(*command, "--node", url)
    assert (result.code, result.out) == (3, "")
    assert f"no node answers at {url}" in result.err
    assert "dayfly up" in result.err


@pytest.mark.parametrize(
    "url", ["http://[::1", "http://a..b:80", f"http://{'a' * 64}.b", "http://127.0.0.1:99999"]
)
@pytest.mark.heavy
def test_an_impossible_address_ends_with_2(url: str) -> None:
    """An impossible node address is a usage error with exit code 2."""
    for command in ("post", "x"), ("watch",):
        result = dayfly(*command, "--node", url)
        assert (result.code, result.out) == (2, "")
        assert "is not the address of a node" in result.err
    assert dayfly("doctor", "--http", url).code in (2, 3)


HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n"


@pytest.mark.parametrize(
    ("command", "answer"),
    [
        (("post", "x"), b""),
        (("list",), b"SSH-2.0-\x1b[31mOpenSSH\r\n"),
        (("peers",), b"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: 4\r\n\r\n<p>\x1b"),
        (("peers",), HEAD + b'Content-Length: 900\r\n\r\n{"peers":['),
        (("post", "x"), HEAD + b'Transfer-Encoding: chunked\r\n\r\n5\r\n{"id"\r\n'),
        (("list",), HEAD + b'Transfer-Encoding: chunked\r\n\r\n5\r\n{"id"\r\n'),
        (("list",), HEAD + b'Transfer-Encoding: chunked\r\n\r\n8\r\n{"a":1}\n\r\n'),
        (("list",), HEAD + b"Content-Length: 2\r\n\r\n\xff\xff"),
        (("post", "x"), HEAD + b"Content-Length: 2\r\n\r\n{}"),
        (("post", "x"), HEAD + b"Content-Length: 2\r\n\r\n[]"),
        (("list",), HEAD + b"Content-Length: 2\r\n\r\n{}"),
        (("list",), HEAD + b"Content-Length: 2\r\n\r\n[]"),
        (("peers",), HEAD + b"Content-Length: 2\r\n\r\n{}"),
        (("peers",), HEAD + b'Content-Length: 14\r\n\r\n{"peers":[{}]}'),
        (("peers",), HEAD + b"Content-Length: 9000\r\n\r\n" + b"[" * 9000),
    ],
)
@pytest.mark.heavy
def test_an_incomplete_or_foreign_answer_ends_with_3(command: tuple[str, ...], answer: bytes) -> None:
    """An incomplete answer counts as an error, and another program cannot control the terminal."""
    with answering(answer) as url:
        result = dayfly(*command, "--node", url)
    assert result.code == 3
    assert url in result.err
    assert [c for c in result.err if not c.isprintable() and c != "\n"] == []


@pytest.mark.heavy
def test_a_command_that_is_interrupted_ends_with_130() -> None:
    """After Ctrl-C, a command prints nothing and exits with code 130, as shells expect."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        command = [*COMMAND, "list", "--node", f"http://127.0.0.1:{server.getsockname()[1]}"]
        with subprocess.Popen(command, stdout=-1, stderr=-1, env=ENVIRONMENT, cwd=ROOT) as process:
            connection, _ = server.accept()  # the command is now waiting for an answer
            with connection:
                process.send_signal(signal.SIGINT)
                assert (process.communicate(timeout=30), process.returncode) == ((b"", b""), 130)


def test_an_error_from_a_proxy_ends_with_1() -> None:
    """A proxy sends no error code of ours, so the command prints the HTTP status."""
    with answering(b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 3\r\n\r\n<p>") as url:
        result = dayfly("peers", "--node", url)
    assert (result.code, result.err) == (1, "dayfly: refused with HTTP status 502\n")
