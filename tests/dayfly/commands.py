"""Run the command `dayfly` in tests: in a pipe, on a terminal, or against a program that is not a node."""

import json
import os
import socket
import subprocess
import threading
import unicodedata
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.dayfly.terminals import in_terminal
from tests.forked import COMMAND, run_forked
from tests.processes import ROOT

LEFT_OUT = ("DAYFLY_", "LINES", "COLUMNS")
"""The command must not see these variables of the environment: its settings, and a size of the terminal that
parallel runs of pytest invent."""

ENVIRONMENT = {k: v for k, v in os.environ.items() if not k.startswith(LEFT_OUT)} | {"PYTHONPATH": str(ROOT)}

SHORTER = {"dayfly.cli.series.retrying.RETRY_S": 1.0}
"""Waits of the command that no test should sit through."""

PATIENT = {"cluster.tables.service.CONFIRM_S": 20.0, "api.apps.notify.adding.JOIN_S": 20.0}
"""Constants for a cluster whose running nodes must all confirm a change, even with a slow disk."""

STYLES = {"\x1b[1m", "\x1b[0m"}
"""The only control sequences that a table contains. They switch bold on and off for its first line."""


class Result:
    """The output and the exit code of a command."""

    def __init__(self, done: subprocess.CompletedProcess[bytes]) -> None:
        self.code = done.returncode
        self.out = done.stdout.decode()
        self.err = done.stderr.decode()
        assert "Traceback" not in self.err, self.err

    @property
    def lines(self) -> list[dict[str, Any]]:
        """Return standard output, parsed as JSON lines."""
        return [json.loads(line) for line in self.out.splitlines()]


def dayfly(*arguments: str, stdin: bytes = b"", cwd: Path | None = None, **environment: str) -> Result:
    """Run the command with its output piped, as a forked process (see `tests.forked`)."""
    env = ENVIRONMENT | environment
    return Result(
        run_forked(list(arguments), input=stdin, cwd=cwd or ROOT, env=env, timeout=30, constants=SHORTER)
    )


def on_terminal(*arguments: str, command: Sequence[str] = COMMAND) -> str:
    """Run the command on a terminal and return its output.

    Fail if the output has unexpected control characters.
    """
    with in_terminal([*command, *arguments], ENVIRONMENT) as terminal:
        code = terminal.finish()
        plain = terminal.shown.replace("\r\n", "\n")
    assert code == 0, plain
    for style in STYLES:
        plain = plain.replace(style, "")
    assert [c for c in plain if _gives_orders(c)] == []
    return plain


@contextmanager
def answering(answer: bytes) -> Generator[str]:
    """Run a server that sends this answer to one request. Yields its URL."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            connection, _ = server.accept()
            with connection:
                connection.recv(65536)
                connection.sendall(answer)

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield f"http://127.0.0.1:{server.getsockname()[1]}"
        thread.join(10)


def _gives_orders(c):
    turns = unicodedata.bidirectional(c) in ("LRE", "RLE", "LRO", "RLO", "PDF", "LRI", "RLI", "FSI", "PDI")
    return c != "\n" and (turns or c in "\u200e\u200f" or unicodedata.category(c) in ("Cc", "Zl", "Zp"))
