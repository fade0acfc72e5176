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
from typing import NamedTuple

from tests.dayfly.commands import ENVIRONMENT
from tests.foreign import need
from tests.processes import wait_until


class Program(NamedTuple):
    """A running program. `log` has all that it prints."""

    process: subprocess.Popen[bytes]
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
        subprocess.Popen(
            [*map(str, command)],
            stdin=subprocess.PIPE,
            stdout=log,
            stderr=log,
            bufsize=0,
            env=ENVIRONMENT | environment,
            process_group=0,
        ) as process,
    ):
        try:
            if port:
                wait_for_port(port)
            yield Program(process, Path(log.name))
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            printed = Path(log.name).read_text(errors="replace")
            print(printed[-2000:])
        assert "Traceback" not in printed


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
