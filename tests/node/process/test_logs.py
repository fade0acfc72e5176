"""Log lines cannot control a terminal, and a node keeps working when it cannot write its log."""

import fcntl
import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from node.process.logs import LINES_WAITING_MAX, LogOutput
from tests.dayfly.commands import COMMAND, ENVIRONMENT
from tests.dayfly.terminals import in_terminal
from tests.foreign import need_constant
from tests.mounts import mounted
from tests.processes import ROOT, NodeProcess, free_port, wait_until

PATIENT = "import node.process.logs; node.process.logs.LAST_LINES_S = 60"
"""At its end, a process gives its last lines one second, which a busy machine can use up."""

LOG = """
import sys, structlog
from node.process.logs import logging_to_stderr
with logging_to_stderr(sys.argv[1], "info"):
    structlog.get_logger().info("peer\\x1b[2J up", name="\\x1b]0;owned\\x07", reasons=["\\x9b2J\\r"], ms=1.5)
"""

LOG_MANY = """
import sys, structlog
from node.process.logs import logging_to_stderr
with logging_to_stderr("json", "info"):
    for number in range(int(sys.argv[1])):
        structlog.get_logger().info("line", number=number, text="x" * 1000)
sys.stderr.write("the end")
"""

PIPE_BYTES = 4096
"""The smallest buffer that Linux allows for a pipe."""


@pytest.mark.heavy
@pytest.mark.parametrize("log_format", ["text", "json"])
def test_a_terminal_does_not_obey_what_a_peer_wrote(log_format: str) -> None:
    """An escape sequence in a peer's name is shown as text in the log."""
    command = [sys.executable, "-c", PATIENT + LOG, log_format]
    line = subprocess.run(command, stderr=subprocess.PIPE, text=True, check=True).stderr

    assert line.endswith("\n")
    assert line[:-1].isprintable()
    assert "]0;owned" in line
    assert "1.5" in line


LOG_LONG = """
import sys, structlog, termios
from node.process.logs import logging_to_stderr
if sys.stderr.isatty():
    termios.tcsetwinsize(2, (24, 80))
with logging_to_stderr(sys.argv[1], "info"):
    structlog.get_logger().warning("use --join-timeout " * 9 + "end", reason="no route " * 9, url="x" * 60)
print("done", flush=True)
"""


@pytest.mark.heavy
def test_a_terminal_gets_long_lines_wrapped_between_words() -> None:
    command = [sys.executable, "-c", PATIENT + LOG_LONG, "auto"]
    with in_terminal(command, ENVIRONMENT | {"NO_COLOR": ""}) as terminal:
        wait_until(lambda: "done" in terminal.shown, "the line is logged")
        first, *more, _ = terminal.last_picture.splitlines()
        assert "\x1b[" in terminal.shown
    assert 65 < len(first) <= 80, "colours take no room"
    assert all(line.startswith("  ") and len(line) <= 80 for line in more)
    reason = repr("no route " * 9)
    words = f"[warning] {'use --join-timeout ' * 9} end reason={reason} url={'x' * 60}".split()
    assert " ".join([first, *more]).split()[1:] == words


@pytest.mark.parametrize("log_format", ["text", "json"])
@pytest.mark.heavy
def test_a_pipe_gets_one_line_for_each_event(log_format: str) -> None:
    command = [sys.executable, "-c", PATIENT + LOG_LONG, log_format]
    done = subprocess.run(command, capture_output=True, check=True)
    assert done.stderr.count(b"\n") == 1


def full_pipe(path: Path) -> int:
    """Make a named pipe that is full. Return a descriptor that keeps it open but never reads."""
    set_size = need_constant(fcntl, "F_SETPIPE_SZ")
    os.mkfifo(path)
    pipe = os.open(path, os.O_RDWR)
    fcntl.fcntl(pipe, set_size, PIPE_BYTES)
    os.write(pipe, b"x" * PIPE_BYTES)
    return pipe


@pytest.mark.parametrize("trouble", ["the reader is gone", "the disk is full", "nobody reads"])
@pytest.mark.heavy
def test_a_node_works_and_stops_normally_when_its_log_cannot_be_written(trouble: str, tmp_path: Path) -> None:
    """A request with a wrong token causes a log line. The line is lost, and the node continues normally."""
    log = Path("/dev/full") if trouble == "the disk is full" else tmp_path / "log"
    pipe = None if trouble == "the disk is full" else full_pipe(log)
    arguments = ["--http", f"127.0.0.1:{(port := free_port())}", "--no-multicast", "--write-token", "w"]
    node = NodeProcess(arguments, port, log=log, forked=False).start()
    if pipe is not None and trouble == "the reader is gone":
        os.close(pipe)
    process = node.process
    assert process is not None
    try:
        wait_until(lambda: node.answers or process.poll() is not None, "the node is ready")
        assert node.ask("POST", "/v1/records", "x", authorization="Bearer wrong").status == 401
        assert node.ask("GET", "/healthz").status == 200
        node.signal(signal.SIGTERM)
        assert process.wait(30) == 0
    finally:
        node.kill()


@pytest.mark.heavy
def test_all_lines_are_written_in_order_when_logging_ends() -> None:
    """Text that the command prints at its end, such as an error, comes after all log lines."""
    command = [sys.executable, "-c", PATIENT + LOG_MANY, "500"]
    *lines, end = subprocess.run(command, stderr=subprocess.PIPE, text=True, check=True).stderr.splitlines()

    assert [json.loads(line)["number"] for line in lines] == list(range(500))
    assert end == "the end"


@pytest.mark.heavy
def test_a_process_can_end_although_nobody_reads_its_log(tmp_path: Path) -> None:
    """At its end, a process waits one second for its last log lines to be written, then ends anyway."""
    pipe = full_pipe(tmp_path / "pipe")
    with (tmp_path / "pipe").open("ab") as stderr:
        subprocess.run([sys.executable, "-c", LOG, "json"], stderr=stderr, timeout=30, check=True)
    os.close(pipe)


def test_no_line_is_lost_when_standard_error_does_not_block() -> None:
    """Another program can switch a terminal or pipe that it shares with the node to non-blocking writes."""
    set_size = need_constant(fcntl, "F_SETPIPE_SZ")
    reader, writer = os.pipe()
    os.set_blocking(reader, False)
    os.set_blocking(writer, False)
    fcntl.fcntl(writer, set_size, PIPE_BYTES)
    output, text, written = LogOutput(), "x" * 2_000 + "\n", bytearray()

    def is_written() -> bool:
        with suppress(BlockingIOError):
            written.extend(os.read(reader, PIPE_BYTES))
        return len(written) >= 20 * len(text) or output.dropped_total > 0

    with output.written_to(writer):
        for _ in range(20):
            output.write(text)
        wait_until(is_written, "all lines are written, or one is dropped")
    os.close(reader)
    os.close(writer)
    assert written.decode() == text * 20


def test_lines_are_dropped_and_counted_when_too_many_wait() -> None:
    """If too many log lines wait to be written, new ones are dropped.

    Otherwise they would fill the memory.
    """
    output = LogOutput()
    for _ in range(LINES_WAITING_MAX):
        output.write("x\n")
    assert output.dropped_total == 0
    output.write("x\n")
    assert output.dropped_total == 1


@pytest.mark.heavy
def test_a_start_that_is_refused_on_a_full_disk_still_ends_with_1(tmp_path: Path) -> None:
    """If a node cannot start and cannot write its log, its exit code still reports the error."""
    with mounted(tmp_path, "size=16k") as directory, Path("/dev/full").open("wb") as stderr:
        command = [*COMMAND, "up", "--http", "127.0.0.1:0", "--no-multicast", "--key-file", str(directory)]
        assert subprocess.run(command, cwd=ROOT, env=ENVIRONMENT, stderr=stderr).returncode == 1
