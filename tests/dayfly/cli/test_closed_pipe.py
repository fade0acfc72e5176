"""A reader that goes away, as in `dayfly send a b | head -0`, changes neither the work nor the exit code.

Only a command that streams, such as `watch`, ends with its reader.
"""

import json
import os
import signal
import socket
import subprocess
from contextlib import contextmanager

import pytest

from tests.api.nodes import lone_node
from tests.dayfly.commands import ENVIRONMENT, dayfly
from tests.forked import COMMAND, Forked
from tests.processes import wait_until


@pytest.mark.heavy
def test_a_command_finishes_without_a_reader(tmp_path):
    for name in "ab":
        (tmp_path / name).write_text(name)
    (tmp_path / "folder").mkdir()
    (tmp_path / "folder" / "c").write_text("c")
    (tmp_path / "copy").mkdir()
    (tmp_path / "copy" / "c").write_text("in the way")
    reading, writing = os.pipe()
    os.close(reading)
    with lone_node() as node, open(writing, "wb") as unread:

        def code_of(line):
            env = ENVIRONMENT | {"DAYFLY_NODE": node.url}
            return Forked(line.split(), env=env, cwd=tmp_path, stdout=unread, stderr=unread).wait(30)

        lines = ("send a b folder", "post --wait 2 --timeout 100ms text", "get folder/ -o copy", "list")
        assert [code_of(line) for line in lines] == [0, 4, 1, 0]
        assert dayfly("get", "b", "--node", node.url).code == 0


def socket_pipe():
    return [end.detach() for end in socket.socketpair()]


@contextmanager
def piped_watch(node, folder, *arguments, pipe=os.pipe):
    """Provide a watch that keeps its state in `folder`, and the reading end of its output."""
    reading, writing = pipe()
    line = ["watch", "--node", node.url, "--since", "all", "--state", "state", *arguments]
    with open(writing, "wb") as output, (folder / "err").open("wb") as errors:
        watch = Forked(line, env=ENVIRONMENT, cwd=folder, stdout=output, stderr=errors)
    try:
        with open(reading, "rb") as reader:
            yield watch, reader
    finally:
        watch.kill()
        watch.wait()


@pytest.mark.heavy
@pytest.mark.parametrize("pipe", [os.pipe, socket_pipe])
def test_a_watch_ends_with_its_reader_and_saves_its_state(node, client, tmp_path, pipe):
    prefix = f"{pipe.__name__}/"
    for text in ("first", "second"):
        client.post(text, prefix=prefix)
        with piped_watch(node, tmp_path, "--prefix", prefix, pipe=pipe) as (watch, reader):
            assert json.loads(reader.readline())["raw"] == text
            reader.close()
            assert watch.wait(30) == 0
            assert (tmp_path / "err").read_text() == ""


def test_a_command_that_cannot_print_ends_its_watch_and_keeps_its_record(node, client, tmp_path):
    arguments = ("--prefix", "loud/", "--retries", "0", "--", "sh", "-c", 'echo "$(cat)"')
    with piped_watch(node, tmp_path, *arguments) as (watch, reader):
        reader.close()
        client.post("kept", prefix="loud/")
        assert watch.wait(30) == 0
        assert "the output has no reader" in (tmp_path / "err").read_text()
    with piped_watch(node, tmp_path, *arguments) as (_, reader):
        assert reader.readline() == b"kept\n"


@pytest.mark.heavy
def test_a_command_that_prints_nothing_needs_no_reader(node, client, tmp_path):
    with piped_watch(node, tmp_path, "--prefix", "quiet/", "--", "sh", "-c", 'touch "$(cat)"') as (_, reader):
        reader.close()
        for name in ("first", "second"):
            client.post(name, prefix="quiet/")
            wait_until((tmp_path / name).exists, "the command has run")


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 0)])
def test_a_signal_ends_a_watch_whose_reader_does_not_read(node, client, number, code):
    """As in `dayfly watch | less`. Only a new interpreter shows how Python itself ends."""
    prefix = f"unread-{code}/"
    client.post("more than a pipe holds " * 20_000, prefix=prefix)
    line = [*COMMAND, "watch", "--node", node.url, "--since", "all", "--prefix", prefix]
    buffered = ENVIRONMENT | {"PYTHONUNBUFFERED": ""}
    with subprocess.Popen(line, env=buffered, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as watch:
        assert watch.stdout.read(1) == b"{"
        watch.send_signal(number)
        assert watch.wait(30) == code
        assert watch.stderr.read() == b""
