"""Run other programs beside a test: servers, shell lines, and a receiver of webhooks."""

import os
import signal
import socket
import subprocess
import tempfile
import threading
from collections.abc import Generator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import IO, NamedTuple

from tests.dayfly.commands import COMMAND, ENVIRONMENT
from tests.foreign import need
from tests.forked import Forked
from tests.processes import wait_until

Process = subprocess.Popen[bytes] | Forked


class Program(NamedTuple):
    """A running program. `log` has all that it prints."""

    process: Process
    log: Path

    def wait_for(self, text: str) -> None:
        """Wait until the program has printed a text."""
        wait_until(
            lambda: self.process.poll() is not None or text in self.log.read_text(), f"it prints {text!r}"
        )
        assert text in self.log.read_text()


@contextmanager
def running(*command: object, port: int = 0, **environment: str) -> Generator[Program]:
    """Run a program, and kill it with all its children at the end. With `port`, wait until it listens."""
    need(str(command[0]))
    with (
        tempfile.NamedTemporaryFile() as log,
        _started([*map(str, command)], ENVIRONMENT | environment, log) as process,
    ):
        try:
            if port:
                wait_for_port(port)
            yield Program(process, Path(log.name))
        finally:
            process.kill()  # a forked process may not have its group yet
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            printed = Path(log.name).read_text(errors="replace")
            print(printed[-2000:])
        assert "Traceback" not in printed


@contextmanager
def _started(command: list[str], env: dict[str, str], log: IO[bytes]) -> Generator[Process]:
    """Start a program in a process group of its own, with a pipe as `stdin`. Dayfly itself is forked."""
    options = {"env": env, "stdout": log, "stderr": log, "process_group": 0}
    if command[: len(COMMAND)] != COMMAND:
        with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, **options) as process:
            yield process
        return
    reading, writing = os.pipe()
    with open(writing, "wb", buffering=0) as feed:
        with open(reading, "rb") as stdin:
            forked = Forked(command[len(COMMAND) :], stdin=stdin, **options)
        forked.stdin = feed
        try:
            yield forked
        finally:
            forked.wait()


def wait_for_port(port: int) -> None:
    """Wait until a program listens on a port of this machine."""

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    wait_until(listens, f"a program listens on {port}")


@contextmanager
def hook(*statuses: int) -> Generator[tuple[str, list[tuple[dict[str, str], bytes]]]]:
    """Receive webhooks, and answer with these statuses, then with 200. Provide the URL and the requests."""
    requests, answers = list[tuple[dict[str, str], bytes]](), iter(statuses)

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            requests.append((dict(self.headers), self.rfile.read(int(self.headers["content-length"]))))
            self.send_response(next(answers, 200))
            self.send_header("retry-after", "1")
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/secret-path", requests
        finally:
            server.shutdown()
