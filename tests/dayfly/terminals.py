"""Run a program on its own terminal, read its screen, and press keys."""

import contextlib
import fcntl
import os
import re
import struct
import subprocess
import sys
import termios
import threading
from collections.abc import Generator
from typing import Any

from tests.forked import COMMAND, Forked
from tests.processes import wait_until

_TAKE_TERMINAL = (
    "import fcntl, os, sys, termios\n"
    "fcntl.ioctl(0, termios.TIOCSCTTY, 0)\n"
    "os.execv(sys.argv[1], sys.argv[1:])"
)
_END = b"<end of output>"
ROWS, COLUMNS = 40, 160


class Terminal:
    """A program and the terminal that controls it. Dayfly itself is forked."""

    def __init__(self, command: list[str], environment: dict[str, str]) -> None:
        self._ours, self._theirs = os.openpty()
        fcntl.ioctl(self._ours, termios.TIOCSWINSZ, struct.pack("HHHH", ROWS, COLUMNS, 0, 0))
        self.first_state = self.state  # read before the program can change it
        self._shown = bytearray()
        env = environment | {"TERM": "xterm-256color"}
        with open(self._theirs, "rb", closefd=False) as theirs:
            streams = {"stdin": theirs, "stdout": theirs, "stderr": theirs}
            if command[: len(COMMAND)] == COMMAND:
                self.process = Forked(command[len(COMMAND) :], env=env, take_terminal=True, **streams)
            else:
                taking = [sys.executable, "-c", _TAKE_TERMINAL, *command]
                self.process = subprocess.Popen(taking, env=env, start_new_session=True, **streams)
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        with contextlib.suppress(OSError):
            while data := os.read(self._ours, 65536):
                self._shown += data

    @property
    def shown(self) -> str:
        """Return everything written so far, including control sequences."""
        return bytes(self._shown).decode(errors="replace")

    @property
    def last_picture(self) -> str:
        """Return the newest screen below its headline, without control sequences."""
        return re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", self.shown).rpartition("on this machine")[2]

    @property
    def state(self) -> list[Any]:
        """The current settings of the terminal, as termios returns them."""
        return termios.tcgetattr(self._theirs)

    def press(self, keys: str) -> None:
        """Press keys."""
        os.write(self._ours, keys.encode())

    def finish(self) -> int:
        """Wait until the program has ended and all its output is in `shown`. Return its exit code."""
        code = self.process.wait(60)
        os.write(self._theirs, _END)
        wait_until(lambda: self._shown.endswith(_END), "the terminal has shown everything")
        del self._shown[-len(_END) :]
        return code

    def close(self) -> None:
        """End the program and close the terminal."""
        self.process.kill()
        self.process.wait()
        os.close(self._theirs)
        self._reader.join(10)
        os.close(self._ours)


@contextlib.contextmanager
def in_terminal(command: list[str], environment: dict[str, str]) -> Generator[Terminal]:
    """Run a program on a terminal until the block ends."""
    terminal = Terminal(command, environment)
    try:
        yield terminal
    finally:
        terminal.close()
