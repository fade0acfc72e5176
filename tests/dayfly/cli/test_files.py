"""`dayfly send`, `dayfly get` and `dayfly list --files`, in pipes and on terminals."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from queue import SimpleQueue
from random import Random

import pytest

from tests.api.nodes import lone_node
from tests.dayfly.commands import COMMAND, ENVIRONMENT, Result, dayfly, on_terminal
from tests.dayfly.terminals import in_terminal
from tests.files import MIB, folders, noise, put
from tests.processes import NodeProcess, cluster, wait_until
from tests.relay import relay_to


@pytest.fixture(scope="module")
def node() -> Iterator[NodeProcess]:
    """Run two nodes, of which the second has little room. Provide the first."""
    with cluster() as c:
        c.add("--name", "amber")
        c.add("--name", "birch", "--files-max", "4MiB")
        c.wait_linked()
        yield c.nodes[0]


def run(url: str, folder: Path, *arguments: str, stdin: bytes = b"") -> Result:
    """Run a command in a folder, which also gets the notes about uploads."""
    return dayfly(*arguments, stdin=stdin, cwd=folder, DAYFLY_NODE=url, XDG_CACHE_HOME=str(folder))


@pytest.mark.heavy
def test_a_pipe_goes_to_all_nodes_and_comes_back(node: NodeProcess, tmp_path: Path) -> None:
    """`get` writes to a pipe or to a file, but does not replace a file."""
    (sent,) = run(node.url, tmp_path, "send", "--name", "a b.txt", "--ttl", "1h", stdin=b"hello").lines
    assert (sent["reach"]["ok"], sent["url"]) == (2, f"{node.url}/v1/files/a%20b.txt")
    assert run(node.url, tmp_path, "get", "a b.txt").out == "hello"
    first, second = (run(node.url, tmp_path, "get", "a b.txt", "-o", ".") for _ in range(2))
    assert first.code == 0
    assert second.code == 1
    assert "--force" in second.err
    assert (tmp_path / "a b.txt").read_text() == "hello"


@pytest.mark.heavy
def test_a_node_without_room_is_named(node: NodeProcess, tmp_path: Path) -> None:
    """The exit code is 4, and the next file is sent all the same."""
    (tmp_path / "large").write_bytes(noise(5 * MIB))
    (tmp_path / ".small").write_text("s")
    sent = run(node.url, tmp_path, "send", "large", ".small")
    assert (sent.code, [line["id"] for line in sent.lines]) == (4, ["large", ".small"])
    assert "only 1 of 2 nodes have large; there is no room on birch" in sent.err


def test_a_wait_for_too_many_nodes_counts_those_that_held_the_bytes_before(node, tmp_path):
    (tmp_path / "a").write_bytes(noise(MIB + 1))
    for name in ("first", "second", "third"):
        sent = run(node.url, tmp_path, "send", "a", "--name", name, "--wait", "3")
        assert (sent.code, sent.lines[0]["reach"]["ok"]) == (4, 2)
        assert "only 2 keep files" in sent.err


def test_lists_show_files_and_not_manifests(node: NodeProcess) -> None:
    """People see the name and the size."""
    put(node, "listed/1?name=cat.png", noise(2048))
    node.post("text", "listed/2")
    command = ("list", "--node", node.url, "--prefix", "listed/")
    assert re.search(r"2048 +file cat.png, 2.0 KiB\n", on_terminal(*command))
    assert on_terminal(*command, "--files").split()[-4:] == ["2.0", "KiB", "100%", "cat.png"]


@pytest.mark.heavy
def test_a_terminal_shows_a_bar_for_each_node(node: NodeProcess, tmp_path: Path) -> None:
    """There, `get` saves a file under its name."""
    script = 'cd "$XDG_CACHE_HOME"; echo hi | "$@" send --name "[b]"; "$@" get "[b]"; echo "ends with $?"'
    environment = ENVIRONMENT | {"DAYFLY_NODE": node.url, "XDG_CACHE_HOME": str(tmp_path)}
    with in_terminal(["/bin/sh", "-c", script, "sh", *COMMAND], environment) as terminal:
        wait_until(lambda: "ends with 0" in terminal.shown, "both commands end")
        bars = set(re.findall(r"(\S+) +━+ +100% +(\w+)", terminal.last_picture))
    assert bars >= {("[b]", "uploaded"), ("amber", "complete"), ("birch", "complete"), ("[b]", "downloaded")}
    assert (tmp_path / "[b]").read_text() == "hi\n"


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("arguments", "code", "words"),
    [
        ([".", "--id", "a"], 2, "is a folder"),
        (["--id", "a", "-", "-"], 2, "only with one file"),
        (["--ttl", "soon"], 2, "not a duration"),
        (["--wait", "0"], 2, "at least 1"),
        (["--type", "png"], 2, "image/png"),
        (["--wait", "3"], 4, "only 2 keep files"),
        (["--node", "1"], 3, "no node answers"),
    ],
)
def test_a_mistake_is_explained(
    node: NodeProcess, tmp_path: Path, arguments: list[str], code: int, words: str
) -> None:
    """The command says what is wrong, and ends with the right exit code."""
    sent = run(node.url, tmp_path, "send", *arguments, stdin=b"x")
    assert sent.code == code, sent.err
    assert words in sent.err, sent.err


@pytest.mark.heavy
def test_a_publisher_signs_a_file(tmp_path: Path) -> None:
    """A node with `--validator ed25519` accepts only the signed file."""
    dayfly("keygen", "--publisher", "ann", "-o", str(tmp_path / "ann.key"))
    (tmp_path / "public").write_text(re.findall(r"dayfly-public1.*", (tmp_path / "ann.key").read_text())[0])
    (tmp_path / "f.bin").write_bytes(noise(2 * MIB))
    with lone_node("--validator", "ed25519", "--validator-key-file", str(tmp_path / "public")) as node:
        assert run(node.url, tmp_path, "send", "f.bin").code == 1
        sent = run(node.url, tmp_path, "send", "f.bin", "--sign", "ann.key", "--ttl", "5m", "--title", "Tür")
        assert [line["id"] for line in sent.lines] == ["ann/f.bin"], sent.err


@pytest.mark.heavy
def test_the_commands_are_killed_at_ten_random_moments(tmp_path: Path) -> None:
    """Each run continues where the last stopped. Nobody sees half a file, and nothing is left behind."""
    data = noise(96 * MIB)
    (tmp_path / "f").write_bytes(data)
    with lone_node("--data-dir", str(tmp_path / "node")) as node, relay_to(node.port) as relay:
        environment = ENVIRONMENT | {"DAYFLY_NODE": relay.url, "XDG_CACHE_HOME": str(tmp_path)}
        started = SimpleQueue[subprocess.Popen[bytes]]()
        for files, arguments in enumerate((["send", "f"], ["get", "f", "-o", "copy"])):
            start = relay.passed
            for moment in sorted(Random(files).sample(range(len(data)), 10)):
                # Before the start, or a quick command could be past the moment already.
                relay.cut_at(start + moment, lambda: started.get().kill())
                with subprocess.Popen([*COMMAND, *arguments], cwd=tmp_path, env=environment) as process:
                    started.put(process)
                    assert process.wait(120) == -signal.SIGKILL
                assert node.records == files
                assert not (tmp_path / "copy").exists()
            assert run(relay.url, tmp_path, *arguments).code == 0
            print(f"{arguments[0]} moved {(relay.passed - start) / len(data):.2f} times the file")
            assert relay.passed - start < 1.7 * len(data)  # each kill loses what waits in buffers
        assert len(folders(tmp_path / "node")) == 1
    assert (tmp_path / "copy").read_bytes() == data
    assert (os.listdir(tmp_path / "dayfly" / "uploads"), [*tmp_path.glob("*.part")]) == ([], [])


@pytest.mark.heavy
def test_a_user_without_a_home_folder_can_send(tmp_path: Path, node: NodeProcess) -> None:
    """A user id without a passwd entry is common in containers."""
    program = "import pwd, runpy; pwd.getpwuid = {}.__getitem__; runpy.run_module('dayfly', None, '__main__')"
    environment = {k: v for k, v in ENVIRONMENT.items() if k != "HOME" and not k.startswith("XDG_")}
    send = [sys.executable, "-c", program, "send", "--name", "homeless.txt", "--node", node.url]
    done = subprocess.run(send, input=b"hi", cwd=tmp_path, env=environment, capture_output=True, timeout=60)
    assert done.returncode == 0, done.stderr.decode()
    assert node.ask("GET", "/v1/files/homeless.txt").body == b"hi"
    assert not list(tmp_path.iterdir())
